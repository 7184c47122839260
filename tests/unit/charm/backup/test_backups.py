"""A unit's backups: on request, on schedule, and in `juju status`. hactl is replaced by a fake."""

from __future__ import annotations

import datetime
import json
import os
import shutil
from pathlib import Path

import pytest
from ops import testing

import paths
from backup import due_times, last_backup, names, scheduled
from controller.unit import hold
from controller.unit.failure import Failure
from dbaccessor.state import backup_times
from fakes.charm_machine import FOUNDED, OWN, Machine, relation, relation_of, state, with_relation
from message_facts import has_facts, with_facts

NIGHT = datetime.datetime(2026, 12, 21, 3, 30, tzinfo=datetime.UTC)
UUID = "4f1c9a2e-0000-4000-8000-000000000000"
SAVES = 'for file; do :; done; echo saved >"$file"; echo \'{"databases": [{"name": "controller"}]}\''


@pytest.fixture
def unit(machine: Machine) -> Machine:
    """A unit whose node leads the database, and whose hactl saves the text `saved`."""
    machine.controllerd.serve()
    set_hactl(SAVES)
    return machine


def set_hactl(script: str) -> None:
    paths.HACTL.parent.mkdir(exist_ok=True)
    paths.HACTL.write_text(f"#!/bin/sh\n{script}\n")
    paths.HACTL.chmod(0o755)


def run(machine: Machine, action: str, **params: str) -> dict[str, str]:
    with machine.controllerd:
        machine.run(machine.context.on.action(action, params=params), state(relation(FOUNDED, OWN), "10.0.0.4/24"))
    return dict(machine.context.action_results or {})


def status_of(machine: Machine, **config: str | int) -> str:
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24", config=dict(config))
    with machine.controllerd:
        return machine.run(machine.context.on.config_changed(), given).unit_status.message


def test_backup_name_encodes_time_cluster_unit_and_schedule():
    name = names.parse(names.new(NIGHT, UUID, "controller/12", scheduled=True))

    assert name == names.Name("20261221T033000Z-4f1c9a2e-12-scheduled.tar", NIGHT, "4f1c9a2e", 12, scheduled=True)


@pytest.mark.parametrize("text", ["ha.tar", "20269921T033000Z-4f1c9a2e-1.tar", "/x/20261221T033000Z-4f1c9a2e-1.tar"])
def test_parse_returns_none_for_other_file_names(text: str):
    assert names.parse(text) is None


def test_only_the_oldest_scheduled_backups_of_the_same_cluster_expire():
    def made(day: int, cluster: str = UUID, *, scheduled: bool = True) -> str:
        return names.new(NIGHT.replace(day=day), cluster, "controller/0", scheduled=scheduled)

    files = [made(4), made(1), made(3), made(2), made(1, "7" * 8), made(1, scheduled=False), "ha.tar"]

    assert names.expired(files, UUID, 2, made(4)) == [made(1), made(2)]


def test_the_new_backup_is_kept_even_if_the_clock_was_set_back():
    old, new, *later = (names.new(NIGHT.replace(day=day), UUID, "controller/0", scheduled=True) for day in range(1, 6))

    assert names.expired([old, new, *later], UUID, 1, new) == [old]


def test_a_backup_is_made_listed_and_offered_for_a_restore(unit: Machine):
    made = run(unit, "create-backup")

    file = Path(made["file"])
    assert (file.parent, file.read_text()) == (paths.BACKUPS, "saved\n")
    assert made["to-restore"] == f"juju run control/0 restore-backup file={file.name}\n"
    listed = run(unit, "list-backups")
    assert listed["backups"] == f"{file.name}  6 bytes  control/0"
    assert [backup["file"] for backup in json.loads(listed["json"])] == [file.name]
    with pytest.raises(testing.ActionFailed, match=r"no file .*/20261221T033000Z-4f1c9a2e-1.tar"):
        run(unit, "restore-backup", file="20261221T033000Z-4f1c9a2e-1.tar")


def test_every_unit_knows_where_each_backup_is_and_when_the_last_was_made(unit: Machine):
    paths.BACKUPS.mkdir()
    (paths.BACKUPS / "control-7-before upgrade.bak").write_text("mine")
    os.utime(paths.BACKUPS / "control-7-before upgrade.bak", (0, NIGHT.timestamp()))
    with unit.controllerd:
        out = unit.run(unit.context.on.action("create-backup"), state(relation(FOUNDED, OWN), "10.0.0.4/24"))
    name = Path(unit.context.action_results["file"]).name
    made_at = backup_times.read(paths.STATE_DIR).last
    assert run(unit, "list-backups")["count"] == "2"
    # Continue as a unit without backups, whose peer has published that databag.
    shutil.rmtree(paths.BACKUPS)
    (paths.STATE_DIR / backup_times.FILE_NAME).unlink()
    unit.units(0, 1)
    given = with_relation(out, local_unit_data={}, peers_data={1: relation_of(out).local_unit_data})

    with unit.controllerd:
        unit.run(unit.context.on.update_status(), given)
        unit.run(unit.context.on.action("list-backups"), given)

    lines = [f"{name}  6 bytes  control/1", "control-7-before upgrade.bak  4 bytes  control/1"]
    assert unit.context.action_results["backups"].splitlines() == lines
    assert backup_times.read(paths.STATE_DIR).last == made_at
    for file, parameter in ((name, f"file={name}"), ("before upgrade.bak", "'file=control-7-before upgrade.bak'")):
        with pytest.raises(testing.ActionFailed, match=with_facts("on control/1", parameter)):
            unit.run(unit.context.on.action("restore-backup", params={"file": file}), given)


def test_a_backup_with_the_operators_own_name_is_found_by_that_name(unit: Machine):
    paths.BACKUPS.mkdir()
    (paths.BACKUPS / "mine").touch()
    set_hactl('for file; do :; done; echo "hactl: cannot read $file" >&2; exit 1')

    with pytest.raises(testing.ActionFailed, match=f"cannot read {paths.BACKUPS}/mine"):
        run(unit, "restore-backup", file="mine")


def test_next_backup_deletes_leftovers_of_an_interrupted_one(unit: Machine):
    (paths.BACKUPS / ".check-x1").mkdir(parents=True)
    for name in (f".{names.new(NIGHT, UUID, 'control/0', scheduled=True)}.0a1b2c3d", ".check-x1/db", ".mine.tar.old"):
        (paths.BACKUPS / name).touch()
    last_backup.remember(last_backup.UNFINISHED)
    assert last_backup.failure_note().text.endswith(" UTC has not finished")

    run(unit, "create-backup")

    assert sorted(path.name for path in paths.BACKUPS.glob(".*") if path.name != ".lock") == [".mine.tar.old"]
    assert last_backup.success_note().text.startswith("last backup ")


def test_long_backup_list_is_truncated_to_the_newest(unit: Machine):
    paths.BACKUPS.mkdir()
    for hour in range(1200):
        newest = names.new(NIGHT + datetime.timedelta(hours=hour), UUID, "control/0", scheduled=True)
        (paths.BACKUPS / newest).touch()

    listed = run(unit, "list-backups")

    assert (listed["count"], listed["not-shown"], listed["backups"].split()[0]) == ("1200", "900", newest)
    assert max(map(len, listed.values())) < 64 << 10


def test_a_failed_backup_reports_the_hactl_error(unit: Machine):
    set_hactl("echo 'hactl: no backup was made: there is no leader' >&2; exit 4")

    with pytest.raises(testing.ActionFailed, match="there is no leader"):
        run(unit, "create-backup")


def test_leader_makes_scheduled_backups_and_expires_old_ones(unit: Machine):
    paths.BACKUPS.mkdir()
    old = [names.new(NIGHT.replace(year=2020, day=day), "u-1", "control/0", scheduled=True) for day in (1, 2, 3)]
    for name in old:
        (paths.BACKUPS / name).touch()

    with unit.controllerd:
        assert scheduled.main("control/0", 2) == 0

    (new,) = {path.name for path in paths.BACKUPS.glob("*.tar")} - {old[2]}
    assert new.endswith("-scheduled.tar")
    assert "; last backup 20" in status_of(unit)


def test_follower_makes_and_reports_no_scheduled_backup(unit: Machine, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(scheduled, "POLL_SECONDS", 0.0)
    with unit.controllerd:
        scheduled.main("control/0", 2)
        unit.controllerd.serve(leader="1", members=3)
        scheduled.main("control/0", 2)

    assert len(list(paths.BACKUPS.glob("*.tar"))) == 1
    assert "backup" not in status_of(unit)


def test_unit_that_becomes_leader_while_polling_makes_the_backup(unit: Machine):
    unit.controllerd.status = {"state": "waiting"}
    unit.controllerd.serves_after = 2

    with unit.controllerd:
        assert scheduled.is_database_leader(20)


def test_scheduled_backup_without_a_leader_fails_and_shows_in_status(unit: Machine, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(scheduled, "POLL_SECONDS", 0.0)
    with pytest.raises(Failure, match="no leader"):
        scheduled.is_database_leader(0)

    assert scheduled.main("control/0", 2) == 1

    status = status_of(unit)
    assert "; backup failed at 20" in status
    assert status.endswith("the cluster has no leader")


def test_backup_timer_follows_the_schedule_option(unit: Machine):
    timer = paths.UNIT_FILE.with_name("ha-controller-backup.timer")
    service = timer.with_suffix(".service")

    status_of(unit, **{"backup-schedule": "03:30", "backup-keep": 14})
    assert "\nOnCalendar=*-*-* 03:30:00 UTC\n" in timer.read_text()
    assert " -m backup.scheduled control/0 14\n" in service.read_text()
    assert (timer.parent / "timers.target.wants" / timer.name).readlink() == timer
    assert unit.timer.calls == ["daemon-reload", "restart ha-controller-backup.timer"]

    told = status_of(unit, **{"backup-schedule": "noon"})
    assert has_facts(told, "backup-schedule", "noon", "hourly", "UTC")
    assert "03:30" in timer.read_text(), "a bad value leaves the one in force"

    last_backup.remember("the disk is full")
    assert "last backup" not in status_of(unit) and "backup failed" not in status_of(unit)
    assert not timer.exists()
    assert not service.exists()
    assert not unit.timer.running


def test_a_timer_that_fails_to_start_is_reported_in_the_status(unit: Machine):
    unit.timer.refuses = True

    assert "backups are not scheduled: see `systemctl status ha-controller-backup.timer`" in status_of(
        unit, **{"backup-schedule": "hourly"}
    )


@pytest.mark.parametrize(
    ("calendar", "expected"),
    [
        ("", None),
        ("hourly", NIGHT.replace(hour=4, minute=0)),
        ("*-*-* 03:30:00 UTC", NIGHT + datetime.timedelta(days=1)),
        ("*-*-* 23:05:00 UTC", NIGHT.replace(hour=23, minute=5)),
    ],
)
def test_the_next_backup_is_due_at_the_next_time_of_the_schedule(calendar: str, expected: datetime.datetime | None):
    assert due_times.next_time(calendar, NIGHT) == expected


def test_only_complete_backups_are_recorded_for_metrics(unit: Machine):
    status_of(unit, **{"backup-schedule": "hourly"})
    begin = backup_times.read(paths.STATE_DIR)
    assert (begin.last, begin.due is not None) == (None, True)
    status_of(unit, **{"backup-schedule": "hourly"})
    assert backup_times.read(paths.STATE_DIR) == begin, "only a new schedule moves the time"

    set_hactl(SAVES)  # The hook has written the real one.
    with unit.controllerd:
        scheduled.main("control/0", 2)
    made = backup_times.read(paths.STATE_DIR)
    assert made.last is not None
    assert made.due == due_times.next_time("hourly", made.last)

    set_hactl("exit 4")
    with unit.controllerd:
        scheduled.main("control/0", 2)
    assert backup_times.read(paths.STATE_DIR) == made

    status_of(unit)
    assert backup_times.read(paths.STATE_DIR) == backup_times.BackupTimes(last=made.last)


def test_a_backup_without_controllerd_fails_with_a_remedy(machine: Machine):
    with pytest.raises(testing.ActionFailed, match="journalctl"):
        machine.run(machine.context.on.action("create-backup"), state(None))


def test_a_unit_that_is_stopped_on_purpose_skips_the_scheduled_backup(machine: Machine):
    hold.hold(machine.state_dir)

    assert scheduled.main("control/0", 2) == 0
    assert not list(paths.BACKUPS.glob("*.tar"))
    assert not last_backup.success_note() and not last_backup.failure_note()


@pytest.mark.parametrize(
    ("upload", "is_abandoned"),
    [
        ("20261221T032900Z-4f1c9a2e-0.tar", True),
        ("20261220T032900Z-4f1c9a2e-1.tar", True),
        ("20261220T033100Z-4f1c9a2e-1.tar", False),
        ("20261221T033100Z-4f1c9a2e-1.tar", False),
        ("20261221T032900Z-77777777-0.tar", False),
        ("ha.tar", False),
    ],
)
def test_only_an_upload_of_this_unit_or_a_day_old_one_is_abandoned(upload: str, is_abandoned: bool):
    assert names.is_abandoned(upload, names.new(NIGHT, UUID, "control/0", scheduled=True)) == is_abandoned
