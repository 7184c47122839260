"""The calls that give a program its database. docs/how-to/use-from-python.md shows them."""

from __future__ import annotations

import asyncio
import functools
from typing import Any, Unpack

from dbaccessor import errors
from dbaccessor.blocking.session import Limits, Session
from dbaccessor.database.database import Database
from dbaccessor.dbapi import exceptions
from dbaccessor.dbapi.connection import Connection
from dbaccessor.embedded import clusters, settings
from dbaccessor.embedded.settings import Location, Members, Options

DEFAULT_DATABASE = "main"
START_SECONDS = 60


def connect(
    directory: Location | None = None,
    address: str | None = None,
    members: Members = (),
    *,
    database: str = DEFAULT_DATABASE,
    autocommit: bool = False,
    foreign_keys: bool = False,
    start_seconds: float = START_SECONDS,
    wait_seconds: float = 10,
    statement_seconds: float = 300,
    idle_seconds: float = 60,
    **options: Unpack[Options],
) -> Connection:
    """Return a DB-API connection to a replicated database. It raises the exceptions of `dbaccessor.dbapi`.

    With `directory`, `address` and `members`, this machine is a member: the first call starts it, waits until the
    cluster serves, and creates the database. With only `directory`, or only `members`, this process is a client.
    docs/reference/database.md describes the other arguments.
    """
    try:
        cluster = clusters.get(settings.parse(directory, address, members, **options))
        cluster.prepare(database, start_seconds)
    except errors.DbAccessorError as error:
        raise exceptions.translate(error) from error
    limits = Limits(wait_seconds, statement_seconds, idle_seconds)
    return Connection(Session(cluster.client, database, limits, foreign_keys=foreign_keys), autocommit=autocommit)


def start(**arguments: Any) -> clusters.Cluster:
    """Start the member that `connect` would start with these arguments, without waiting for it. Raises Refused."""
    options = {name: arguments[name] for name in arguments.keys() & Options.__optional_keys__}
    place = arguments.get("directory"), arguments.get("address"), arguments.get("members", ())
    return clusters.get(settings.parse(*place, **options))


async def connect_async(
    directory: Location | None = None,
    address: str | None = None,
    members: Members = (),
    *,
    database: str = DEFAULT_DATABASE,
    start_seconds: float = START_SECONDS,
    **options: Unpack[Options],
) -> Database:
    """Do what `connect` does, but return a `Database` for this event loop. It raises the errors of `dbaccessor`."""
    cluster = await asyncio.to_thread(clusters.get, settings.parse(directory, address, members, **options))
    await asyncio.to_thread(cluster.prepare, database, start_seconds)
    gate = functools.partial(_require, cluster, database)
    return Database(cluster.settings.connector(), database, gate=gate)


async def _require(cluster: clusters.Cluster, database: str, deadline: float) -> None:
    await asyncio.wrap_future(cluster.client.submit(lambda: cluster.client.databases.require(database, deadline)))
