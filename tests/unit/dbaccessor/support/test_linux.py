"""The Linux calls behave like those of `os` and `signal`."""

import os
import select
import signal
import subprocess

import pytest

from dbaccessor.support import linux


def test_pidfd_signals_its_process_and_reports_its_exit():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process, open(linux.pidfd_open(process.pid)) as pidfd:
        assert not os.get_inheritable(pidfd.fileno())
        assert select.select([pidfd], [], [], 0)[0] == []

        linux.pidfd_send_signal(pidfd.fileno(), signal.SIGTERM)

        assert select.select([pidfd], [], [], 30)[0] == [pidfd]
        assert process.wait() == -signal.SIGTERM
        with pytest.raises(ProcessLookupError):
            linux.pidfd_send_signal(pidfd.fileno(), 0)


def test_memfd_keeps_its_content_and_is_not_inherited():
    with open(linux.memfd_create("test"), "wb", buffering=0) as file:
        file.write(b"content")

        assert os.pread(file.fileno(), 100, 0) == b"content"
        assert not os.get_inheritable(file.fileno())
