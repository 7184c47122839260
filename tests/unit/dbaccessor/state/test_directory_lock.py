"""Checking whether a directory has an owner doesn't keep a process from becoming its owner."""

import errno
import fcntl
import os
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


def test_second_owner_gets_owned_if_locks_need_an_access_mode_as_on_nfs(tmp_path, monkeypatch):
    flock = fcntl.flock

    def flock_on_nfs(descriptor, operation):
        mode = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE
        if operation & {os.O_WRONLY: fcntl.LOCK_SH, os.O_RDONLY: fcntl.LOCK_EX}.get(mode, 0):
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        flock(descriptor, operation)

    monkeypatch.setattr(fcntl, "flock", flock_on_nfs)

    with directory_lock.sole_owner(tmp_path):
        assert directory_lock.is_owned(tmp_path)
        with pytest.raises(directory_lock.Owned), directory_lock.sole_owner(tmp_path):
            pass
