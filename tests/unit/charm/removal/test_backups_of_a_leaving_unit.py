"""A leaving unit stays until another unit has its backups, or the operator has moved them."""

import contextlib
import types

import pytest
from ops import testing

from backup import archives
from controller.unit import backup_handover
from controller.unit.failure import Failure
from dbaccessor.state.store import LOST_WRITES
from fakes.charm_machine import FOUNDED, OWN, Machine, relation, state
from message_facts import has_facts, with_facts
from removal import handover

NAMES = ["mine.bak", "20260101T000000Z-1a2b-0.tar", "20260102T000000Z-1a2b-0-scheduled.tar"]


@pytest.fixture
def before(machine: Machine, monkeypatch):
    monkeypatch.setattr(handover, "BACKUP_RETRY_SECONDS", 0)
    before = machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False))
    for name in (*NAMES, "last.json", ".20260103T000000Z-1a2b-0.tar.0f"):
        (machine.root / "backups" / name).touch()
    machine.units(1, dying=(0,))
    return before


def test_unit_stays_while_no_other_unit_has_its_backups(machine: Machine, before, monkeypatch):
    monkeypatch.setattr(handover, "DEADLINE_SECONDS", 0)

    with pytest.raises(testing.errors.UncaughtCharmError, match=with_facts("only copy of 3 backups", "mine.bak")):
        machine.run(machine.context.on.stop(), before)

    assert not machine.systemd.running


def test_unit_leaves_once_each_backup_was_copied_or_moved(machine: Machine, before, monkeypatch):
    offers = []

    def hand_over(_state_dir, _members, files, _receivers):
        offers.append(list(files.values()))
        if len(offers) == 2:
            (machine.root / "backups" / NAMES[2]).unlink()
        return {file: "control/1: it needs 300 MiB free" for file in files if file.name == NAMES[2]}

    monkeypatch.setattr(backup_handover, "hand_over", hand_over)
    monkeypatch.setattr(handover, "DEADLINE_SECONDS", 60)

    out = machine.run(machine.context.on.stop(), before)

    assert offers == [["control-0-mine.bak", *NAMES[1:]], NAMES[2:]]
    (blocked,) = (status for status in machine.context.unit_status_history if status.name == "blocked")
    assert has_facts(blocked.message, "only copy", "control/1", "300 MiB", NAMES[2])
    assert out.unit_status.name == "maintenance"


def test_unit_stays_while_it_has_the_only_copy_of_rolled_back_writes(machine: Machine, before):
    (aside := machine.state_dir / "aside" / "dqlite-old").mkdir(parents=True)
    (aside / LOST_WRITES).touch()

    with pytest.raises(testing.errors.UncaughtCharmError, match=with_facts("only copy", "rollback", "dqlite-old")):
        machine.run(machine.context.on.stop(), before)

    assert machine.systemd.running


def test_the_last_unit_names_the_backups_that_are_lost(machine: Machine, before):
    machine.units(dying=(0,))

    out = machine.run(machine.context.on.stop(), before)

    assert out.unit_status.message.endswith(f": {', '.join(NAMES)}")
    assert any(log.level == "ERROR" and has_facts(log.message, "lost", *NAMES) for log in machine.context.juju_log)


@pytest.mark.parametrize("is_reachable", [True, False])
def test_only_backups_that_are_known_to_be_in_the_bucket_stay_behind(machine: Machine, monkeypatch, is_reachable):
    uploaded, replaced, local = (f"2026010{day}T000000Z-1a2b-0.tar" for day in (1, 2, 3))

    def sizes():
        if not is_reachable:
            raise Failure("no connection")
        return {uploaded: 5, replaced: 4}

    monkeypatch.setattr(archives, "_open_bucket", lambda: contextlib.nullcontext(types.SimpleNamespace(sizes=sizes)))
    (machine.root / "backups").mkdir()
    for name in (uploaded, replaced, local):
        (machine.root / "backups" / name).write_text("saved")

    handed_over = {file.name for file in archives.local_files()}

    assert handed_over == {replaced, local} | (set() if is_reachable else {uploaded})
