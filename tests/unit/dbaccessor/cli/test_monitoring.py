"""The metrics options of `dbaccessor serve`, and when it expects a backup."""

import datetime
import os

import pytest

from dbaccessor import errors
from dbaccessor.cli import monitoring
from dbaccessor.state import backup_times

DAY = datetime.timedelta(days=1)


@pytest.mark.parametrize(
    ("typed", "host", "port"),
    [("0.0.0.0", "0.0.0.0", 17667), ('"[::1]:9000"\r', "::1", 9000), (":9000", None, 9000), ("::1", "::1", 17667)],
)
def test_the_address_may_lack_its_host_or_its_port(typed, host, port):
    assert monitoring.parse(typed, 24) == monitoring.Monitoring(host, port, DAY)


@pytest.mark.parametrize(
    ("typed", "hours", "said"),
    [
        ("9000", None, "must be HOST"),
        (":0", None, "must be HOST"),
        ("", 24, "does not make backups"),
        (":1", 10**30, "from 1"),
    ],
)
def test_a_bad_option_is_refused(typed, hours, said):
    with pytest.raises(errors.Refused, match=said):
        monitoring.parse(typed, hours)


def test_only_a_backup_postpones_the_next_one(tmp_path):
    (tmp_path / "controller.conf").touch()
    first = monitoring.expected_backups(tmp_path, DAY)
    assert monitoring.expected_backups(tmp_path, DAY) == first

    backup_times.record_backup(tmp_path)

    later = monitoring.expected_backups(tmp_path, DAY)
    assert later.due == later.last + DAY > first.due
    assert monitoring.expected_backups(tmp_path, None).due is None


def test_a_clock_that_was_ahead_does_not_postpone_the_first_backup(tmp_path):
    first = monitoring.expected_backups(tmp_path, DAY)
    backup_times.write(tmp_path, backup_times.BackupTimes(None, first.due + 365 * DAY, first.calendar))

    corrected = monitoring.expected_backups(tmp_path, DAY)

    assert corrected.due < first.due + DAY
    assert monitoring.expected_backups(tmp_path, DAY) == corrected


@pytest.mark.needs("root")
def test_the_service_can_read_the_time_of_a_backup_by_root(tmp_path):
    (tmp_path / "controller.conf").touch()
    os.chown(tmp_path / "controller.conf", 65534, 65534)

    backup_times.record_backup(tmp_path)

    assert (tmp_path / backup_times.FILE_NAME).stat().st_uid == 65534
