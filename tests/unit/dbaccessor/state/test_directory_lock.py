"""Checking whether a directory has an owner doesn't keep a process from becoming its owner."""

import fcntl
import time

import pytest

from dbaccessor.state import directory_lock


def test_owner_waits_for_a_check_but_not_for_another_owner(tmp_path, monkeypatch):
    with (tmp_path / directory_lock.LOCK).open("a") as check:
        fcntl.flock(check, fcntl.LOCK_SH)
        monkeypatch.setattr(time, "sleep", lambda _: check.close())

        with directory_lock.sole_owner(tmp_path):
            assert directory_lock.is_owned(tmp_path)
            monkeypatch.setattr(time, "sleep", pytest.fail)
            with pytest.raises(directory_lock.Owned), directory_lock.sole_owner(tmp_path):
                pass

    assert not directory_lock.is_owned(tmp_path)
