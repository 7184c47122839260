"""The `connect` and `connect_async` entry points. See docs/how-to/use-from-python.md."""

from __future__ import annotations

import asyncio
import functools
import sqlite3
from collections.abc import Callable
from types import EllipsisType
from typing import Any, Unpack

from dbaccessor import errors
from dbaccessor.client.aio.database import Database
from dbaccessor.client.local_reads import freshness
from dbaccessor.client.local_reads.database import LocalDatabase
from dbaccessor.client.local_reads.session import LocalReadSession
from dbaccessor.client.local_transactions.session import LocalTransactionSession
from dbaccessor.client.sync import shield
from dbaccessor.client.sync.session import Limits, Session
from dbaccessor.dbapi import exceptions
from dbaccessor.dbapi.connection import LEGACY_TRANSACTION_CONTROL, Connection
from dbaccessor.dbapi.pragma_answers import WAIT_SECONDS
from dbaccessor.standalone import DEFAULT_DATABASE as DEFAULT_DATABASE
from dbaccessor.standalone import argument_values, settings
from dbaccessor.standalone.program import clusters
from dbaccessor.standalone.settings import Location, Members, Options
from dbaccessor.support import blocking

START_SECONDS = 60
_SQLITE3_TIMEOUT_SECONDS = 5.0


def connect(
    directory: Location | None = None,
    address: str | None = None,
    members: Members = (),
    *,
    database: str = DEFAULT_DATABASE,
    autocommit: int = LEGACY_TRANSACTION_CONTROL,
    foreign_keys: bool = False,
    start_seconds: float = START_SECONDS,
    wait_seconds: float = WAIT_SECONDS,
    statement_seconds: float = 300,
    idle_seconds: float = 60,
    stale_seconds: float = 0,
    local_transactions: bool | str | None = True,
    like_sqlite3: bool = False,
    timeout: float | None = None,
    isolation_level: str | EllipsisType | None = ...,
    detect_types: int = 0,
    check_same_thread: bool = False,
    factory: Callable[..., Connection] = Connection,
    cached_statements: int = 128,
    uri: bool = False,
    **options: Unpack[Options],
) -> Connection:
    """Return a DB-API connection to a replicated database. It raises the exceptions of `dbaccessor.dbapi`.

    With `directory`, `address` and `members`, this machine is a member: the first call starts it, waits until the
    cluster is available, and creates the database. With only `directory`, `members` or `tls`, this process is a client.
    docs/reference/dbapi.md describes the other arguments. Those from `timeout` onwards are the same as in sqlite3. With
    `like_sqlite3`, the connection behaves like a `dbaccessor.sqlite3` connection.
    """
    refuse_during_shutdown()
    if uri:
        raise exceptions.NotSupportedError(
            "a replicated database has no file, so URIs are not supported: pass `directory`"
        )
    if like_sqlite3:
        factory = _like_sqlite3(factory)
        timeout = _SQLITE3_TIMEOUT_SECONDS if timeout is None else timeout
    elif _opens_file(factory):
        raise exceptions.NotSupportedError(
            "`factory` would open a local file: derive it from dbaccessor.dbapi.Connection"
        )
    lock_seconds = wait_seconds if timeout is None else max(0.0, timeout)

    def reach_cluster() -> clusters.Cluster:
        cluster = clusters.get(settings.parse(directory, address, members, **options))
        cluster.prepare(database, start_seconds)
        return cluster

    try:
        freshness.check_staleness(stale_seconds)
        has_local_transactions = argument_values.switch("local_transactions", local_transactions, default=True)
        cluster = shield.run(reach_cluster)
    except errors.DbAccessorError as error:
        raise exceptions.translate(error) from error
    limits = Limits(wait_seconds, statement_seconds, idle_seconds)
    if cluster.reader is None:
        session = Session(cluster.client, database, limits, foreign_keys=foreign_keys)
    elif cluster.overlays is not None and has_local_transactions:
        session = LocalTransactionSession(cluster.overlays, database, limits, stale_seconds, foreign_keys=foreign_keys)
    else:
        session = LocalReadSession(cluster.reader, database, limits, stale_seconds, foreign_keys=foreign_keys)
    session.lock_seconds = lock_seconds
    connection = factory(
        session,
        autocommit=autocommit,
        isolation_level=isolation_level,
        detect_types=detect_types,
        check_same_thread=check_same_thread,
    )
    connection._check_open()
    return connection


def _opens_file(factory: object) -> bool:
    bases = [base for base in getattr(factory, "__mro__", ()) if base in (Connection, sqlite3.Connection)]
    return bases[:1] == [sqlite3.Connection]


def _like_sqlite3(factory: Callable[..., Connection]) -> Callable[..., Connection]:
    from dbaccessor.dbapi.stand_in import connection, subclasses  # Other programs start faster without these.

    for base in (Connection, sqlite3.Connection):
        factory = subclasses.rebased(factory, base, connection.Connection)
    return factory


def start(**arguments: Any) -> clusters.Cluster:
    """Start the member that `connect` would start with these arguments, without waiting for it. Raises Refused."""
    options = {name: arguments[name] for name in arguments.keys() & Options.__optional_keys__}
    location = arguments.get("directory"), arguments.get("address"), arguments.get("members", ())
    return clusters.get(settings.parse(*location, **options))


async def connect_async(
    directory: Location | None = None,
    address: str | None = None,
    members: Members = (),
    *,
    database: str = DEFAULT_DATABASE,
    start_seconds: float = START_SECONDS,
    stale_seconds: float = 0,
    **options: Unpack[Options],
) -> Database:
    """Like `connect`, but return a `Database` for this event loop. It raises the errors of `dbaccessor`."""
    freshness.check_staleness(stale_seconds)
    parsed_settings = settings.parse(directory, address, members, **options)
    cluster = await blocking.call(lambda: clusters.get(parsed_settings))
    await blocking.call(lambda: cluster.prepare(database, start_seconds))
    gate = functools.partial(_require, cluster, database)
    if cluster.reader is not None:
        return LocalDatabase(cluster.settings.connector(), database, gate, cluster.reader, stale_seconds)
    return Database(cluster.settings.connector(), database, gate=gate)


async def _require(cluster: clusters.Cluster, database: str, deadline: float) -> None:
    await asyncio.wrap_future(cluster.client.submit(lambda: cluster.client.require_database(database, deadline)))


def refuse_during_shutdown() -> None:
    """Raise ProgrammingError if the interpreter is shutting down."""
    try:
        clusters.refuse_during_shutdown()
    except errors.Refused as error:
        raise exceptions.translate(error) from error
