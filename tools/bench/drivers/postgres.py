"""Runs a PostgreSQL primary whose commits wait for one of two standbys, like a majority of three."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import psycopg

from bench.cluster import ROOT, BenchError
from bench.drivers.network import Machine
from dbaccessor.network.tls import cert_files

_START_SECONDS = 30
_QUORUM = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
# PostgreSQL refuses to run as root. In a user namespace, root has another id, and can still read the checkout.
_NOT_ROOT = ["unshare", "--user", "--map-user=1000"] if os.geteuid() == 0 else []
_TRUST = "hostssl all bench samenet trust\nhostssl replication bench samenet trust\n"
_UNPACKED = ROOT / "build" / "postgresql"


def _programs() -> Path | None:
    """Return the installed server's bin directory, or else the one that `scripts/setup --bench` unpacked."""
    roots = (Path("/"), _UNPACKED)
    return next((initdb.parent for root in roots for initdb in root.glob("usr/lib/postgresql/*/bin/initdb")), None)


def available() -> str | None:
    """Return why PostgreSQL cannot be measured on this machine, or None if it can be."""
    if (programs := _programs()) is None:
        return "PostgreSQL not found; run scripts/setup --bench"
    try:
        _run(programs / "initdb", "--version")
        _run(programs / "postgres", "--version")
    except BenchError as error:
        return f"{error}; install the distribution's postgresql"
    return None


@contextlib.contextmanager
def running(folder: Path, machines: Sequence[Machine], *, tls: Path, databases: Sequence[str]) -> Iterator[str]:
    """Yield the primary's URL once both standbys are synchronous. Call it on a machine that reaches `machines`.

    `tls` is the directory that contains a member's certificate.
    """
    programs = _programs()
    assert programs is not None
    url = f"postgresql://bench@{machines[0].address}/postgres?sslmode=require"  # The standbys connect with it too.
    with contextlib.ExitStack() as stack:
        for number, machine in enumerate(machines):
            directory = folder / f"postgres-{number}"
            if number == 0:
                _run(programs / "initdb", "--username=bench", "--no-locale", "--encoding=UTF8", directory)
                (directory / "pg_hba.conf").write_text(_TRUST)
            else:
                _run(programs / "pg_basebackup", "-d", url, "-D", directory, "--write-recovery-conf", "-c", "fast")
            command = [*_NOT_ROOT, str(programs / "postgres"), "-D", str(directory), *_settings(machine, tls)]
            with directory.with_suffix(".log").open("wb") as log, machine.entered():
                server = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log, env=_environment()))
            stack.callback(server.send_signal, signal.SIGQUIT)
            _wait_for_standbys(url, count=number)
        with psycopg.connect(url, autocommit=True) as connection:
            for database in databases:
                connection.execute(f"CREATE DATABASE {database}".encode())
        yield url


def run_client(program: str, *arguments: str | Path) -> None:
    """Run psql or another of PostgreSQL's client programs. Raises BenchError."""
    programs = _programs()
    assert programs is not None
    _run(programs / program, *arguments)


def _settings(machine: Machine, tls: Path) -> list[str]:
    return [
        f"--listen_addresses={machine.address}",
        "--unix_socket_directories=",
        "--jit=off",
        "--synchronous_standby_names=ANY 1 (*)",
        "--ssl=on",
        f"--ssl_cert_file={tls / cert_files.CERTIFICATE}",
        f"--ssl_key_file={tls / cert_files.KEY}",
    ]


def _wait_for_standbys(url: str, count: int) -> None:
    deadline, problem = time.monotonic() + _START_SECONDS, "a standby does not replicate"
    while time.monotonic() < deadline:
        try:
            with psycopg.connect(url) as connection:
                if connection.execute(_QUORUM).fetchone() == (count,):
                    return
        except psycopg.OperationalError as error:
            problem = str(error)
        time.sleep(0.1)
    raise BenchError(f"PostgreSQL is not ready after {_START_SECONDS} s: {problem}")


def _run(program: Path, *arguments: str | Path) -> None:
    command = [*_NOT_ROOT, str(program), *map(str, arguments)]
    result = subprocess.run(command, capture_output=True, text=True, env=_environment(), timeout=300, check=False)
    if result.returncode:
        raise BenchError(f"{program.name} failed: {result.stderr.strip()}")


def _environment() -> dict[str, str]:
    return {
        **os.environ,
        "LD_LIBRARY_PATH": os.pathsep.join(str(f.parent) for f in _UNPACKED.glob("usr/lib/*/libpq.so.5")),
    }
