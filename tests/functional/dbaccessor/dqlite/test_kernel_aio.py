"""Without kernel AIO, each program that starts a member prints one line with the cause and the remedy."""

from __future__ import annotations

import errno
import os
import subprocess
import sys
from pathlib import Path

import pytest

from dbaccessor.dqlite import kernel_aio
from injection import faulty_disk
from injection.faulty_disk import FaultyDisk
from system import preloaded

pytestmark = pytest.mark.needs("cc")

NEED = "the database requires kernel asynchronous I/O (AIO), but "
# The member of `connect` drops LD_PRELOAD, but inherits a seccomp filter. This one lets io_setup fail with ENOSYS.
CONNECT = """
import ctypes, errno, os, struct, sys, dbaccessor
from dbaccessor.dqlite import kernel_aio

number = kernel_aio._IO_SETUP[os.uname().machine]
steps = (0x20, 0, 0, 0), (0x15, 0, 1, number), (6, 0, 0, 0x50000 | errno.ENOSYS), (6, 0, 0, 0x7FFF0000)
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
prctl = ctypes.CDLL(None).prctl
assert prctl(38, *map(ctypes.c_ulong, (1, 0, 0, 0))) == 0  # PR_SET_NO_NEW_PRIVS
assert prctl(22, ctypes.c_ulong(2), struct.pack("HP", len(steps), ctypes.addressof(code))) == 0  # PR_SET_SECCOMP
try:
    dbaccessor.connect(sys.argv[1], sys.argv[2], [sys.argv[2]])
except dbaccessor.dbapi.Error as error:
    sys.exit(str(error))
"""


def only_error(words: list[str], **environment: str) -> str:
    done = subprocess.run(
        [sys.executable, *words], env=preloaded.environment(**environment), capture_output=True, text=True, timeout=60
    )
    assert (done.returncode, done.stdout) == (1, ""), done.stderr
    line, *more = done.stderr.splitlines()
    assert not more, done.stderr
    return line


def address() -> str:
    return f"127.84.{os.getpid() % 250}.10"


def test_connect_reports_missing_aio(tmp_path: Path):
    line = only_error(["-c", CONNECT, str(tmp_path), address()])

    assert f"{NEED}io_setup is not available" in line


@pytest.mark.parametrize(
    ("program", "error", "remedy"),
    [("serve", errno.EPERM, "allow io_setup"), ("controllerd", errno.EAGAIN, "increase the fs.aio-max-nr sysctl")],
)
def test_service_names_the_cause_and_the_remedy(tmp_path: Path, program: str, error: int, remedy: str):
    disk = FaultyDisk(faulty_disk.compile_library(tmp_path), tmp_path / "disk")
    disk.refuse_aio(error)
    state = str(tmp_path / "state")
    words = {
        "serve": ["-m", "dbaccessor", "serve", state, "--address", address(), "--members", address()],
        "controllerd": ["-m", "controller.daemon", "--state-dir", state],
    }

    line = only_error(words[program], **disk.environment)

    assert NEED in line
    assert remedy in line


def test_counters_show_that_aio_is_exhausted(tmp_path: Path, monkeypatch):
    monkeypatch.setattr(kernel_aio, "_COUNTERS", tmp_path)
    (tmp_path / "aio-max-nr").write_text("65536\n")
    (tmp_path / "aio-nr").write_text("65535\n")
    assert kernel_aio.problem() is None

    (tmp_path / "aio-nr").write_text("65536\n")

    assert "increase the fs.aio-max-nr sysctl" in kernel_aio.problem()
