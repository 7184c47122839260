"""A newer charm reads the files that a released version left in a unit's state directory."""

import subprocess
import types
from pathlib import Path

import pytest

import hactl_process
import hook_facts
from fakes.charm_machine import Machine
from removal import old_data

RELEASED = Path(__file__).parents[2] / "golden" / "released-data"


def test_a_unit_from_0_11_0_remembers_its_restore_and_that_the_replaced_cluster_was_unused(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
):
    """controller/1 restored a backup over the empty cluster that it had started after a total loss."""
    subprocess.run(["tar", "xf", RELEASED / "format-9" / "charm-1.tar.gz", "-C", machine.state_dir], check=True)
    monkeypatch.setattr(hactl_process, "run", lambda *_, **__: pytest.fail("the old data was inspected again"))
    (aside,) = (machine.state_dir / "aside").glob("dqlite-*")

    identity = hook_facts.identity()
    node = types.SimpleNamespace(cluster=types.SimpleNamespace(epoch=identity.epoch))

    assert identity.adopted
    assert hook_facts.identity(aside).epoch not in (None, identity.epoch)
    assert old_data.note(node) is None
