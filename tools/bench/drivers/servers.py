"""Runs both sides of a comparison under TLS: three members with the default options, and PostgreSQL."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import psycopg

import dbaccessor
from bench.cluster import BenchError
from bench.drivers import postgres
from dbaccessor import authority, dbapi, errors
from dbaccessor.network.tls import cert_files
from dbaccessor.state import status_socket

_START_SECONDS = 120


class Servers(NamedTuple):
    """`follower` is a follower's directory. `url` leads to PostgreSQL's primary, unless `skipped` says why not."""

    follower: Path
    url: str | None
    skipped: dict[str, str]


@contextlib.contextmanager
def running(folder: Path, databases: Sequence[str]) -> Iterator[Servers]:
    """Yield servers that have these databases. A driver's error in the block becomes a BenchError."""
    try:
        with _members(folder, databases) as follower:
            if (problem := postgres.available()) is not None:
                yield Servers(follower, None, {"PostgreSQL": problem})
            else:
                with postgres.running(folder, follower / cert_files.DIRECTORY, databases) as url:
                    yield Servers(follower, url, {})
    except (dbapi.Error, errors.DbAccessorError, psycopg.Error) as error:
        raise BenchError(f"a driver failed: {error}") from error


@contextlib.contextmanager
def _members(folder: Path, databases: Sequence[str]) -> Iterator[Path]:
    """Yield the directory of a follower whose reads are local."""
    addresses = [f"127.91.{os.getpid() % 250}.{n}" for n in (1, 2, 3)]
    authority.found(folder / "secret")
    options = ["--members", ",".join(addresses), "--database", ",".join(databases), "--log-level", "error"]
    options += ["--secret", str(folder / "secret" / authority.FILE_NAME)]
    with contextlib.ExitStack() as stack:
        for address in addresses:
            line = [sys.executable, "-m", "dbaccessor", "serve", str(folder / address), "--address", address, *options]
            stack.callback(stack.enter_context(subprocess.Popen(line)).kill)
        stack.callback(dbaccessor.close_all)
        deadline = time.monotonic() + _START_SECONDS
        while time.monotonic() < deadline:
            followers = [folder / address for address in addresses if _is_a_ready_follower(folder / address)]
            if len(followers) == 2 and all(_has_database(followers[0], name) for name in databases):
                yield followers[0]
                return
            time.sleep(0.2)
        raise BenchError(f"there are no three voters with databases and local reads after {_START_SECONDS} s")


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
