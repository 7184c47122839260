"""Lets `dbaccessor sql` and `export` use a client's certificate directory in place of a member's state directory."""

from __future__ import annotations

import contextlib
import functools
import os
import sqlite3
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from dbaccessor import dbapi, errors
from dbaccessor.backup import progress, query_copy
from dbaccessor.client.sync.connection import run_blocking
from dbaccessor.client.sync.route import Limits, SessionRoute
from dbaccessor.client.sync.snapshot import Snapshot
from dbaccessor.dqlite.protocol.calls import Query
from dbaccessor.network.tls import cert_files
from dbaccessor.network.tls.tls_contexts import Keyring
from dbaccessor.standalone import DEFAULT_DATABASE, paths, settings
from dbaccessor.standalone.program import clusters

_LIMITS: Final = Limits(wait_seconds=10, statement_seconds=300, idle_seconds=300)


@dataclass(frozen=True)
class Client:
    """A client's certificate directory, and the members' addresses. If those are "", the directory lists them."""

    tls: Path
    members: str

    @property
    def is_read_only(self) -> bool:
        limits = Keyring(self.tls).limits
        return limits is not None and limits.is_read_only

    def connect(self, database: str) -> dbapi.Connection:
        return dbapi.connect(members=self.members or (), tls=self.tls, database=database, autocommit=True)


def is_certificate_directory(directory: Path) -> bool:
    # Unlike Path.exists on Python 3.12, this never raises for another user's directory.
    return not paths.has_member(directory) and os.path.exists(directory / cert_files.CERTIFICATE)  # noqa: PTH110


def find_client(directory: Path, members: str | None) -> Client | None:
    """Return the client whose certificate is in `directory`, or None if it has none. Raises Refused."""
    if not is_certificate_directory(directory):
        if members is not None:
            raise errors.Refused(
                f"--members requires a client's certificate directory, but {directory} is not one: create one with"
                " `python -m dbaccessor.authority client`, or omit --members on a member's machine"
            )
        return None
    if (problem := Keyring(directory).problem()) is not None:
        raise errors.Refused(f"the certificate in {directory} cannot be used: {problem}; {problem.remedy}")
    if not members and not (directory / settings.MEMBERS_FILE).exists():
        raise errors.Refused(
            f"{directory} has a client's certificate: add --members with the members' addresses, separated by commas,"
            f" or write them to {directory / settings.MEMBERS_FILE}"
        )
    return Client(directory, members or "")


def default_database(client: Client | None) -> str:
    """Return the database to use without --database: the one to which the certificate is limited, if any."""
    limits = None if client is None else Keyring(client.tls).limits
    return DEFAULT_DATABASE if limits is None else limits.database


def download(client: Client, database: str, file: Path) -> None:
    """Copy one snapshot of a database into `file`, without blocking its writers. Raises DbAccessorError."""
    cluster = clusters.get(settings.parse(None, None, client.members or (), tls=client.tls))
    cluster.prepare(database, _LIMITS.wait_seconds)
    with (
        progress.on_terminal("waiting for the leader") as indicator,
        contextlib.closing(Snapshot(SessionRoute(cluster.client, database, _LIMITS))) as snapshot,
    ):
        try:
            query_copy.write(functools.partial(_query, snapshot), file, indicator.set, snapshot.close)
        except (sqlite3.Error, query_copy.CannotCopy) as error:
            remedy = "run `dbaccessor export` on a member's machine, which copies the database's file"
            raise errors.Refused(f"{database} cannot be exported from here ({error}): {remedy}") from error


def _query(snapshot: Snapshot, sql: str, values: query_copy.Row) -> Sequence[query_copy.Row]:
    outcome = run_blocking(snapshot.run(Query(sql, values)))
    if isinstance(outcome, errors.Refused):
        raise outcome
    return outcome.returned.rows
