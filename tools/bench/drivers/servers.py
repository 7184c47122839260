"""Runs both sides of a comparison with TLS: three members with the default options, and PostgreSQL."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import psycopg

import dbaccessor
from bench.cluster import BenchError
from bench.drivers import credentials, postgres
from bench.drivers.network import Machine, Network
from dbaccessor import authority, dbapi, errors
from dbaccessor.network.tls import cert_files
from dbaccessor.state import status_socket

_START_SECONDS = 120


class Servers(NamedTuple):
    """The running servers of a comparison.

    `follower` is a follower's directory. `credentials` contains a related application's directory for each database.

    `url` is that of PostgreSQL's primary, or None if `skipped` explains why PostgreSQL is not running.
    """

    follower: Path
    follower_machine: Machine
    credentials: Path
    url: str | None
    skipped: dict[str, str]

    def check_follower(self) -> None:
        """Raise BenchError if the follower has become the leader, whose callers would save a round trip."""
        status = json.loads(status_socket.ask(self.follower))
        if any(member["here"] and member["leader"] for member in status["cluster"]["members"]):
            raise BenchError("the clients' member became the leader; rerun the benchmark on an idle machine")


@contextlib.contextmanager
def running(folder: Path, machines: Network, databases: Sequence[str]) -> Iterator[Servers]:
    """Yield servers that have these databases. The block runs on the follower's machine.

    A driver's error in the block becomes a BenchError.
    """
    directories = {machine: folder / machine.address for machine in machines.servers}
    try:
        with contextlib.ExitStack() as stack:
            _start_members(stack, directories, secret=folder / "secret", databases=databases)
            machine = _wait_for_followers(directories)[0]
            follower = directories[machine]
            stack.enter_context(machine.entered())
            stack.callback(dbaccessor.close_all)
            _wait_for_databases(follower, databases)
            members = {machine.address: directory for machine, directory in directories.items()}
            credentials.issue(folder / "credentials", members, databases)
            url, skipped = None, {}
            if problem := postgres.available():
                skipped["PostgreSQL"] = problem
            else:
                tls = follower / cert_files.DIRECTORY
                url = stack.enter_context(postgres.running(folder, machines.servers, tls=tls, databases=databases))
            yield Servers(
                follower=follower,
                follower_machine=machine,
                credentials=folder / "credentials",
                url=url,
                skipped=skipped,
            )
    except (dbapi.Error, errors.DbAccessorError, psycopg.Error) as error:
        raise BenchError(f"a driver failed: {error}") from error


def _start_members(
    stack: contextlib.ExitStack, directories: Mapping[Machine, Path], *, secret: Path, databases: Sequence[str]
) -> None:
    authority.found(secret)
    options = ["--members", ",".join(machine.address for machine in directories), "--database", ",".join(databases)]
    options += ["--secret", str(secret / authority.FILE_NAME), "--log-level", "error"]
    for machine, directory in directories.items():
        command = [sys.executable, "-m", "dbaccessor", "serve", str(directory), "--address", machine.address, *options]
        with machine.entered():
            member = stack.enter_context(subprocess.Popen(command))
        stack.callback(member.kill)


def _wait_for_followers(directories: Mapping[Machine, Path]) -> list[Machine]:
    """Return the machines of both followers, once these are voters whose reads are local."""
    deadline = time.monotonic() + _START_SECONDS
    while time.monotonic() < deadline:
        followers = [machine for machine, directory in directories.items() if _is_a_ready_follower(directory)]
        if len(followers) == 2:
            return followers
        time.sleep(0.2)
    raise BenchError(f"the cluster does not have three voters with local reads after {_START_SECONDS} s")


def _wait_for_databases(directory: Path, databases: Sequence[str]) -> None:
    deadline = time.monotonic() + _START_SECONDS
    while not all(_has_database(directory, name) for name in databases):
        if time.monotonic() > deadline:
            raise BenchError(f"the members have not created {', '.join(databases)} after {_START_SECONDS} s")
        time.sleep(0.2)


def _has_database(directory: Path, name: str) -> bool:
    with (
        contextlib.suppress(dbapi.OperationalError),
        contextlib.closing(dbaccessor.connect(directory, database=name)) as db,
    ):
        db.execute("SELECT count(*) FROM sqlite_schema")
        return True
    return False


def _is_a_ready_follower(directory: Path) -> bool:
    with contextlib.suppress(OSError, ValueError):
        status = json.loads(status_socket.ask(directory))
        if status["local-reads"]["on"]:
            return any(m["here"] and m["role"] == "voter" and not m["leader"] for m in status["cluster"]["members"])
    return False
