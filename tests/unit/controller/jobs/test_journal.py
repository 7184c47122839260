import os
import socket

import pytest

from controller.jobs import journal


@pytest.fixture
def journald(tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(journal, "_SOCKET", "socket")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as server:
        server.bind("socket")
        server.setblocking(False)
        yield server


def under_systemd(monkeypatch):
    monkeypatch.setenv("JOURNAL_STREAM", f"{os.fstat(2).st_dev}:{os.fstat(2).st_ino}")
    return journal.Journal("census", "prod")


def test_each_entry_has_its_job_and_the_priority_of_its_level(journald, monkeypatch):
    log = under_systemd(monkeypatch)
    priorities = {
        "WARNING slow": "4",
        "2030-01-01 03:00:00,123 [ERROR] refused": "3",
        "Traceback (most recent call last):": "3",
        "  File": "3",
        "OSError: refused": "3",
        "no ERROR\nPRIORITY=0": "6",
    }

    for line, priority in priorities.items():
        log.write(line)
        entry = dict(field.split("=", 1) for field in journald.recv(4096).decode().splitlines())
        assert "job census of model prod: " in entry.pop("MESSAGE")
        assert entry == {
            "SYSLOG_IDENTIFIER": "ha-controller-job",
            "JOB": "census",
            "JOB_MODEL": "prod",
            "PRIORITY": priority,
        }


def test_line_goes_to_stderr_if_the_journal_rejects_it(journald, monkeypatch, capfd):
    journald.close()

    under_systemd(monkeypatch).write("counted")

    assert capfd.readouterr().err.endswith("job census of model prod: counted\n")
