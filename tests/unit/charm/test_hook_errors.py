"""A full disk, and a secret that Juju refuses: the hook succeeds, and the status names the fault."""

from __future__ import annotations

import dataclasses
import errno
import os
import sqlite3
from pathlib import Path
from unittest import mock

import ops
import pytest
from ops import hookcmds, testing

import charm
import workload
from dbaccessor.support import files
from fakes.charm_machine import AUTHORITY, FOUNDED, OWN, REQUEST, SECRET, Machine, app_bag, own_bag, relation, state
from message_facts import has_facts
from removal import handover
from tls import certificate_secret, certificates

FULL = "the disk that holds {} is full: it needs 24 MiB and free inodes; free up space on it to resume"


@pytest.fixture
def given(machine: Machine) -> testing.State:
    machine.units(0, 1)
    return dataclasses.replace(state(relation(FOUNDED, OWN), "10.0.0.4/24"), secrets={SECRET})


def broken_disk(monkeypatch: pytest.MonkeyPatch, number: int, folder: Path) -> None:
    """Make every write below a folder fail from now on, as a write to an open file does."""
    replace = files.replace

    def write(path: Path, content: bytes, *, mode: int = 0o600) -> bool:
        if folder in path.parents and not files.holds(path, content, mode=mode):
            raise OSError(number, os.strerror(number))
        return replace(path, content, mode=mode)

    monkeypatch.setattr(files, "replace", write)


def test_full_disk_blocks_the_unit_until_a_later_hook(
    machine: Machine, given: testing.State, monkeypatch: pytest.MonkeyPatch
):
    with monkeypatch.context() as now:
        broken_disk(now, errno.ENOSPC, machine.state_dir)
        out = machine.run(machine.context.on.config_changed(), given)

        assert out.unit_status.name == "blocked"
        assert has_facts(out.unit_status.message, machine.state_dir, "is full", "24 MiB", "free up space")
        assert not machine.conf.exists()
        assert own_bag(out).address == "10.0.0.4", "the work that needs no disk must be done"
        assert app_bag(out).addresses == {"0": "10.0.0.4", "1": "10.0.0.5"}

    machine.run(machine.context.on.update_status(), out)
    assert machine.conf.exists()


@pytest.mark.parametrize("event", ["install", "start", "config_changed", "update_status", "upgrade_charm"])
@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EIO])
def test_no_hook_fails_because_of_the_disk(
    machine: Machine, given: testing.State, monkeypatch: pytest.MonkeyPatch, event: str, number: int
):
    broken_disk(monkeypatch, number, machine.root)

    out = machine.run(getattr(machine.context.on, event)(), given)

    assert out.unit_status.name == "blocked"
    assert has_facts(out.unit_status.message, "the disk", machine.root)


def test_another_error_still_fails_the_hook(machine: Machine, given: testing.State, monkeypatch: pytest.MonkeyPatch):
    broken_disk(monkeypatch, errno.EACCES, machine.state_dir)

    with pytest.raises(testing.errors.UncaughtCharmError):
        machine.run(machine.context.on.config_changed(), given)


def test_full_disk_during_an_action_fails_only_the_action(
    machine: Machine, given: testing.State, monkeypatch: pytest.MonkeyPatch
):
    def full(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("dbaccessor.support.files.replacing", full)

    with machine.controllerd, pytest.raises(testing.ActionFailed, match="No space left"):
        machine.run(machine.context.on.action("get-client-config"), given)


@pytest.mark.parametrize(
    ("path", "code", "ends_well"),
    [
        ("hooks/update-status", sqlite3.SQLITE_FULL, True),
        ("hooks/update-status", sqlite3.SQLITE_CORRUPT, False),
        # No later hook makes up for these, and an action would seem to be done.
        ("hooks/stop", sqlite3.SQLITE_FULL, False),
        ("hooks/remove", sqlite3.SQLITE_FULL, False),
        ("actions/get-cluster", sqlite3.SQLITE_FULL, False),
    ],
)
def test_full_disk_inside_ops_sets_a_blocked_status(
    monkeypatch: pytest.MonkeyPatch, path: str, code: int, ends_well: bool
):
    def full(_: object) -> None:
        error = sqlite3.OperationalError("database or disk is full")
        error.sqlite_errorcode = code
        raise error

    said: list[tuple[str, str]] = []
    monkeypatch.setattr(ops, "main", full)
    monkeypatch.setattr(hookcmds, "status_set", lambda *words: said.append(words))
    monkeypatch.setenv("JUJU_DISPATCH_PATH", path)

    if ends_well:
        charm.main()
    else:
        with pytest.raises(sqlite3.OperationalError):
            charm.main()

    assert said == ([("blocked", FULL.format(Path.cwd()))] if ends_well else [])


@pytest.mark.parametrize("hook", ["data-storage-attached", "data-storage-detaching"])
@pytest.mark.parametrize("storage_id", ["data/0", None])
def test_a_storage_hook_reaches_ops_only_if_juju_has_mounted_the_storage(monkeypatch, hook, storage_id):
    ran = []
    monkeypatch.setattr(ops, "main", ran.append)
    monkeypatch.setenv("JUJU_DISPATCH_PATH", f"hooks/{hook}")
    if storage_id:
        monkeypatch.setenv("JUJU_STORAGE_ID", storage_id)

    charm.main()

    assert ran == ([charm.ControllerCharm] if storage_id else [])


def test_the_stop_hook_of_a_deleted_unit_succeeds_only_without_a_service(monkeypatch, tmp_path):
    def deleted(_):
        raise ops.ModelError('ERROR unit "control/0" not found')

    monkeypatch.setattr(ops, "main", deleted)
    monkeypatch.setattr("paths.UNIT_FILE", tmp_path / "service")
    monkeypatch.setenv("JUJU_DISPATCH_PATH", "hooks/stop")
    monkeypatch.setenv("JUJU_UNIT_NAME", "control/0")

    charm.main()

    (tmp_path / "service").touch()
    with pytest.raises(ops.ModelError):
        charm.main()


def test_an_unfinished_handover_fails_the_hook_with_its_reason():
    unfinished = handover.RemovalBlocked("control/0 has the last copy")

    with mock.patch.object(ops, "main", side_effect=unfinished), pytest.raises(SystemExit, match="the last copy"):
        charm.main()


def test_a_start_permit_that_cannot_be_written_blocks_the_unit(machine: Machine, given: testing.State):
    full = OSError(errno.ENOSPC, "No space left on device", str(machine.root / "run" / "start-permit"))

    with mock.patch.object(workload, "permit_start", side_effect=full):
        out = machine.run(machine.context.on.start(), given)

    assert out.unit_status.name == "blocked"
    assert f"the disk that holds {machine.root}" in out.unit_status.message


# The secret.


def test_unwritable_secret_blocks_without_failing_the_hook(machine: Machine):
    """It can be read and belongs to another unit or application."""
    unreadable = testing.Secret({"other": "content"}, label=certificate_secret.LABEL)
    unsigned = dataclasses.replace(FOUNDED, pki=certificates.PublishedCertificates())
    asking = dataclasses.replace(OWN, certificate_request=REQUEST)
    given = dataclasses.replace(state(relation(unsigned, asking), "10.0.0.4/24"), secrets={unreadable})

    out = machine.run(machine.context.on.config_changed(), given)

    assert out.unit_status.name == "blocked"
    assert has_facts(out.unit_status.message, "secret certificate-authority", "juju secrets")
    assert machine.conf.exists(), "everything else is done"


def test_former_leader_does_not_remove_the_old_secret_revision(machine: Machine):
    secret = testing.Secret(AUTHORITY.dump(), label=certificate_secret.LABEL, owner="app")
    given = dataclasses.replace(state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False), secrets={secret})

    machine.run(machine.context.on.secret_remove(secret, revision=1), given)

    assert machine.context.removed_secret_revisions == []


def test_secret_changed_succeeds_if_the_secret_can_no_longer_be_read(machine: Machine):
    secret = dataclasses.replace(SECRET, owner=None)
    given = dataclasses.replace(state(None, leader=False), secrets={secret})

    with mock.patch.object(ops.Secret, "get_content", side_effect=ops.ModelError("permission denied")):
        machine.run(machine.context.on.secret_changed(secret), given)

    assert any("permission denied" in line.message for line in machine.context.juju_log)
