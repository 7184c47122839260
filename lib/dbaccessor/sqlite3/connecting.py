"""Provides `connect`, `Connection` and `Cursor` with the same signatures as sqlite3's."""

from __future__ import annotations

import functools
import os
import sqlite3
from typing import Any, Final, cast

from dbaccessor import errors
from dbaccessor.client.sync.session import Session as ClientSession
from dbaccessor.dbapi import connecting, exceptions, stand_in
from dbaccessor.dbapi.connection import LEGACY_TRANSACTION_CONTROL
from dbaccessor.dbapi.stand_in import failures, subclasses
from dbaccessor.dbapi.transactions import Session
from dbaccessor.sql import statements
from dbaccessor.sqlite3 import files
from dbaccessor.sqlite3.redirected_path import RedirectedPath

_FACTORY_POSITION: Final = 4  # Among the arguments after `database`.
_CLUSTER_ARGUMENTS: Final = frozenset({"directory", "address", "members", "tls"})


class _AcceptsStandardType(type):
    """A metaclass that makes `isinstance` accept sqlite3's own objects too, which `connect` returns for ":memory:"."""

    def __instancecheck__(cls, instance: object) -> bool:
        if cls.__module__ == __name__:
            return isinstance(instance, getattr(sqlite3, cls.__name__))
        return super().__instancecheck__(instance)


class Cursor(stand_in.Cursor, metaclass=_AcceptsStandardType):
    """The base class for a program's own cursors."""


class Connection(stand_in.Connection, metaclass=_AcceptsStandardType):
    """A connection to a replicated database. It takes the arguments of `connect`."""

    def __init__(
        self,
        database: files.FileName = connecting.DEFAULT_DATABASE,
        timeout: float = 5.0,
        detect_types: int = 0,
        isolation_level: str | None = "",
        check_same_thread: bool = True,
        factory: object = None,
        cached_statements: int = 128,
        uri: bool = False,
        *,
        autocommit: int = LEGACY_TRANSACTION_CONTROL,
        **cluster: Any,
    ) -> None:
        def initialize(session: Session, **options: Any) -> Connection:
            stand_in.Connection.__init__(self, session, **options)
            return self

        connecting.refuse_during_shutdown()  # Otherwise, resolving the target could raise ImportError first.
        target = None if _CLUSTER_ARGUMENTS & cluster.keys() else _find_target(database)
        if target is None:
            arguments = {**cluster, "database": _database_name(database)}
            files.check_imported(
                arguments, lambda name: connecting.connect(**cluster, database=name, like_sqlite3=True)
            )
        else:
            arguments = target.arguments | cluster
            target.local.check_file()
        connecting.connect(
            **arguments,
            like_sqlite3=True,
            factory=initialize,
            timeout=timeout,
            detect_types=detect_types,
            isolation_level=isolation_level,
            check_same_thread=check_same_thread,
            autocommit=autocommit,
        )
        name = files.parse(database)
        if name.is_read_only:
            self._transactions.settings.make_read_only()
        if target is not None:
            self._attach_to_path(target.local, creates=name.creates)

    def _attach_to_path(self, local: RedirectedPath, *, creates: bool) -> None:
        client = cast(ClientSession, self._session)._client
        query = self._transactions.query_without_snapshot
        self._runner.preparer.check_write = functools.partial(local.check_write, client=client, query=query)
        try:
            if not local.note_connection(client, query, creates=creates):
                raise errors.Refused("unable to open database file", code=sqlite3.SQLITE_CANTOPEN)
        except errors.DbAccessorError as error:
            raise failures.translate(error) from error


def connect(database: files.FileName = connecting.DEFAULT_DATABASE, *arguments: Any, **keywords: Any) -> Connection:
    """Return a connection that behaves like one of sqlite3. It takes all arguments of `sqlite3.connect`.

    Name the cluster with the keywords of `dbaccessor.connect`, such as `directory`, `address` and `members`. Then
    `database` is the name of a replicated database. Without them, it must be a file that `redirect` has named, or
    ":memory:", which the standard module opens.
    """
    factory = (
        arguments[_FACTORY_POSITION] if len(arguments) > _FACTORY_POSITION else keywords.get("factory", Connection)
    )
    if files.parse(database).path is None and not _CLUSTER_ARGUMENTS & keywords.keys():
        if keywords.get("factory") is Connection:
            del keywords["factory"]
        factory = sqlite3.connect
    connection: Connection = subclasses.rebased(factory, sqlite3.Connection, Connection)(
        database, *arguments, **keywords
    )
    return connection


def _find_target(database: files.FileName) -> files.Target:
    if target := files.find(database):
        return target
    raise exceptions.ProgrammingError(
        f"no cluster is configured for {os.fsdecode(database)!r}: pass directory, address and members, or call"
        " dbaccessor.sqlite3.redirect first. For a local database, use the standard sqlite3 module"
    )


def _database_name(database: files.FileName) -> str:
    name = os.fsdecode(database)
    if files.parse(name).path is None or not statements.is_database_name(name):
        raise exceptions.ProgrammingError(
            f"{name!r} is not a valid name for a replicated database: use a name such as 'main' or 'app.db', or"
            " redirect this file to the cluster with dbaccessor.sqlite3.redirect"
        )
    return name
