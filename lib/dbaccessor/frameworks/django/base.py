"""Django's backend for SQLite, on a replicated database. OPTIONS has the arguments of `dbaccessor.connect`."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db.backends.base import client, creation
from django.db.backends.sqlite3 import base, features, introspection, operations
from django.utils.asyncio import async_unsafe

from dbaccessor import dbapi
from dbaccessor.dbapi import connecting
from dbaccessor.dqlite.content import owntables
from dbaccessor.dqlite.parameters import Parameters
from dbaccessor.embedded import sqlfunctions


class Features(features.DatabaseFeatures):
    can_clone_databases = False
    test_db_allows_multiple_connections = True


class Introspection(introspection.DatabaseIntrospection):
    def get_table_list(self, cursor: Any) -> list[Any]:
        cursor.execute(owntables.QUERY)
        own = {name for name, sql in cursor.fetchall() if owntables.is_own(sql)}
        return [table for table in super().get_table_list(cursor) if table.name not in own]


class Operations(operations.DatabaseOperations):
    def _quote_params_for_last_executed_query(self, params: Sequence[object]) -> tuple[object, ...]:
        """Quote values for the debug log. Django would ask the database, which costs a request for each query."""
        with contextlib.closing(sqlite3.connect(":memory:")) as local:
            return tuple(local.execute("SELECT quote(?)", (value,)).fetchone()[0] for value in params)


class Creation(creation.BaseDatabaseCreation):
    """The tests' database is another database of the same cluster."""

    def _create_test_db(self, verbosity: int, autoclobber: bool, keepdb: bool = False) -> str:
        name: str = self._get_test_db_name()
        if not keepdb:
            self._destroy_test_db(name, verbosity)
        return name

    def _destroy_test_db(self, test_database_name: str, verbosity: int) -> None:
        cluster = connecting.start(**self.connection.get_connection_params())
        cluster.prepare(test_database_name, connecting.START_SECONDS)
        cluster.delete(test_database_name)

    def test_db_signature(self) -> tuple[object, ...]:
        return repr(sorted(self.connection.settings_dict["OPTIONS"].items())), self._get_test_db_name()


class Client(client.BaseDatabaseClient):
    def runshell(self, parameters: object) -> None:
        raise ImproperlyConfigured("dbshell is not possible: the sqlite3 program cannot open a replicated database")


class Cursor(dbapi.Cursor):
    """Takes Django's parameters, `%s` and `%(name)s`."""

    def execute(self, sql: str, parameters: Parameters | None = None) -> dbapi.Cursor:
        return super().execute(sql) if parameters is None else super().execute(_convert(sql, parameters), parameters)

    def executemany(self, sql: str, many: Iterable[Parameters]) -> dbapi.Cursor:
        kept = list(many)
        return super().executemany(_convert(sql, kept[0]), kept) if kept else self


class DatabaseWrapper(base.DatabaseWrapper):
    display_name = "Dqlite"
    Database = dbapi
    client_class = Client
    creation_class = Creation
    features_class = Features
    introspection_class = Introspection
    ops_class = Operations
    transaction_mode = None

    def get_connection_params(self) -> dict[str, Any]:
        name = self.settings_dict["NAME"] or connecting.DEFAULT_DATABASE
        return {"foreign_keys": True, **self.settings_dict["OPTIONS"], "database": name}

    @async_unsafe
    def get_new_connection(self, conn_params: Mapping[str, Any]) -> dbapi.Connection:
        connection = dbapi.connect(**conn_params)
        connection.named_rows = False
        return connection

    def create_cursor(self, name: str | None = None) -> Cursor:
        self.connection.cursor()  # Raises if the connection is closed.
        return Cursor(self.connection)

    def is_in_memory_db(self) -> bool:
        return False

    def _set_autocommit(self, autocommit: bool) -> None:
        with self.wrap_database_errors:
            if autocommit:
                self.connection.commit()  # As sqlite3 does.
            self.connection.autocommit = autocommit


def _convert(sql: str, parameters: Parameters) -> str:
    if isinstance(parameters, Mapping):
        return sql % {name: f":{name}" for name in parameters}
    return str(base.FORMAT_QMARK_REGEX.sub("?", sql).replace("%%", "%"))


sqlfunctions.want("django")
