"""A leaving unit that cannot hand over its backups says which ones are lost, and leaves anyway."""

import contextlib
import types

import pytest

from backup import archives
from controller.unit import backup_handover
from controller.unit.failure import Failure
from fakes.charm_machine import FOUNDED, OWN, Machine, relation, state
from message_facts import has_facts


def test_unit_names_the_backups_that_it_cannot_hand_over(machine: Machine, monkeypatch):
    monkeypatch.setattr(backup_handover, "PAUSES_SECONDS", ())
    before = machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False))
    names = ["mine.tar.gz", "20260101T000000Z-1a2b-0.tar", "20260102T000000Z-1a2b-0-scheduled.tar"]
    for name in (*names, "last.json", ".20260103T000000Z-1a2b-0.tar.0f"):
        (machine.root / "backups" / name).touch()
    machine.units(1, dying=(0,))

    out = machine.run(machine.context.on.stop(), before)

    assert out.unit_status.message.endswith(f": {', '.join(names)}")
    assert any(log.level == "ERROR" and has_facts(log.message, "lost", *names) for log in machine.context.juju_log)
    assert not machine.systemd.running


@pytest.mark.parametrize("is_reachable", [True, False])
def test_only_backups_that_are_known_to_be_in_the_bucket_stay_behind(machine: Machine, monkeypatch, is_reachable):
    def sizes():
        if not is_reachable:
            raise Failure("no connection")
        return {"uploaded.tar": 5, "replaced.tar": 4}

    monkeypatch.setattr(archives, "_open_bucket", lambda: contextlib.nullcontext(types.SimpleNamespace(sizes=sizes)))
    (machine.root / "backups").mkdir()
    for name in ("uploaded.tar", "replaced.tar", "local.tar"):
        (machine.root / "backups" / name).write_text("saved")

    handed_over = {file.name for file in archives.local_files()}

    assert handed_over == {"replaced.tar", "local.tar"} | (set() if is_reachable else {"uploaded.tar"})
