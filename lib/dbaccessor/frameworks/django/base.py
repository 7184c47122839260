"""Django's SQLite backend, adapted to a replicated database. OPTIONS holds the `dbaccessor.connect` arguments."""

from __future__ import annotations

import contextlib
import sqlite3
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import django
import django.db
from django.core.exceptions import ImproperlyConfigured
from django.db.backends.base import client, creation
from django.db.backends.sqlite3 import base, features, operations
from django.utils.asyncio import async_unsafe
from django.utils.functional import cached_property

from dbaccessor import dbapi
from dbaccessor.dbapi import connecting
from dbaccessor.dqlite import udf_loader
from dbaccessor.frameworks.django.schema import SchemaEditor
from dbaccessor.sql.parameters import Parameters

# Django 6 would size its batches by the parameter limit, and `bulk_update` would then exceed the statement limit.
_MAX_QUERY_PARAMS = 8000
_DEFAULT_OPTIONS = {"foreign_keys": True, "detect_types": sqlite3.PARSE_DECLTYPES | sqlite3.PARSE_COLNAMES}
_QUOTES_IN_JSON_PATHS = {
    "SQLite does not parse escaped double quotes in the JSON path notation": {
        "model_fields.test_jsonfield.TestQuerying.test_lookups_special_chars_double_quotes"
    }
}


class Features(features.DatabaseFeatures):
    """The database features that Django may use.

    Django detects features from Python's SQLite, but statements run on the leader's, which is at least 3.38.
    """

    can_clone_databases = False
    test_db_allows_multiple_connections = True
    can_alter_table_drop_column = True
    can_return_columns_from_insert = True
    supports_json_field = True  # Django's probe would take a lock timeout or a failover for a lack of support.
    max_query_params = _MAX_QUERY_PARAMS if django.VERSION >= (6,) else features.DatabaseFeatures.max_query_params

    @cached_property
    def supports_aggregate_order_by_clause(self) -> bool:
        return bool(self.connection.get_database_version() >= (3, 44))

    @cached_property
    def django_test_skips(self) -> dict[str, set[str]]:
        is_old = django.VERSION >= (5, 2) and self.connection.get_database_version() < (3, 47)
        return {**super().django_test_skips, **(_QUOTES_IN_JSON_PATHS if is_old else {})}


class Operations(operations.DatabaseOperations):
    def _quote_params_for_last_executed_query(self, params: Sequence[object]) -> tuple[object, ...]:
        """Quote values for the debug log. Django would ask the database, which costs a request for each query."""
        with contextlib.closing(sqlite3.connect(":memory:")) as local:
            return tuple(local.execute("SELECT quote(?)", (value,)).fetchone()[0] for value in params)

    def force_group_by(self) -> list[str]:
        return ["GROUP BY TRUE"] if self.connection.get_database_version() < (3, 39) else []


class Creation(creation.BaseDatabaseCreation):
    """Creates the test database as another database in the same cluster."""

    def _create_test_db(self, verbosity: int, autoclobber: bool, keepdb: bool = False) -> str:
        name: str = self._get_test_db_name()
        if keepdb:
            return name
        question = (
            f"The database {name!r} already has tables. Type 'yes' to delete it for the tests, or 'no' to cancel: "
        )
        if not autoclobber and self._has_tables(name) and input(question) != "yes":
            sys.exit("Tests cancelled.")
        self._destroy_test_db(name, verbosity)
        return name

    def _has_tables(self, name: str) -> bool:
        with contextlib.closing(dbapi.connect(**self.connection.get_connection_params() | {"database": name})) as db:
            return db.execute("SELECT 1 FROM sqlite_schema WHERE type = 'table'").fetchone() is not None

    def _destroy_test_db(self, test_database_name: str, verbosity: int) -> None:
        cluster = connecting.start(**self.connection.get_connection_params())
        cluster.prepare(test_database_name, connecting.START_SECONDS)
        cluster.delete(test_database_name)

    def test_db_signature(self) -> tuple[object, ...]:
        return repr(sorted(self.connection.settings_dict["OPTIONS"].items())), self._get_test_db_name()


class Client(client.BaseDatabaseClient):
    def runshell(self, parameters: object) -> None:
        raise ImproperlyConfigured("dbshell is not supported: the sqlite3 program cannot open a replicated database")


class Cursor(dbapi.Cursor):
    """A cursor that accepts Django's placeholders, `%s` and `%(name)s`."""

    def execute(self, sql: str, parameters: Parameters | None = None) -> dbapi.Cursor:
        if parameters is not None:
            sql = _convert_placeholders(sql, parameters)
        return super().execute(sql, () if parameters is None else parameters)

    def executemany(self, sql: str, many: Iterable[Parameters]) -> dbapi.Cursor:
        parameter_sets = list(many)
        return (
            super().executemany(_convert_placeholders(sql, parameter_sets[0]), parameter_sets)
            if parameter_sets
            else self
        )


class DatabaseWrapper(base.DatabaseWrapper):
    """Django's connection to a replicated database."""

    display_name = "Dqlite"
    Database = dbapi
    client_class = Client
    creation_class = Creation
    features_class = Features
    ops_class = Operations
    SchemaEditorClass = SchemaEditor
    connection: Any
    _rolled_back_to: str | None = None

    def get_connection_params(self) -> dict[str, Any]:
        name = self.settings_dict["NAME"] or connecting.DEFAULT_DATABASE
        options = {**_DEFAULT_OPTIONS, **self.settings_dict["OPTIONS"], "database": name}
        mode = options.pop("transaction_mode", None)
        if mode and str(mode).upper() not in ("DEFERRED", "IMMEDIATE", "EXCLUSIVE", "CONCURRENT"):
            raise ImproperlyConfigured(
                f"invalid transaction_mode {mode!r}: use DEFERRED, IMMEDIATE, EXCLUSIVE or CONCURRENT"
            )
        # Django's own backend sets these two attributes here, and programs read and change them.
        self.transaction_mode = str(mode).upper() if mode else None
        self.init_commands = (options.pop("init_command", None) or "").split(";")
        return {**options, "check_same_thread": False}  # Django checks the thread itself.

    @async_unsafe
    def get_new_connection(self, conn_params: Mapping[str, Any]) -> dbapi.Connection:
        connection = dbapi.connect(**conn_params)
        connection.named_rows = False
        connection.executescript(";".join(self.init_commands))
        return connection

    def ensure_connection(self) -> None:
        """Replace a connection inherited across a fork. The parent's `atomic` block cannot continue here, and fails."""
        if self.connection is not None and self.connection.is_inherited and not self.in_atomic_block:
            self.connection = None
        super().ensure_connection()

    def is_usable(self) -> bool:
        return not self.connection.is_inherited

    def get_database_version(self) -> tuple[int, ...]:
        return tuple(self._leader_version)

    @cached_property
    def _leader_version(self) -> tuple[int, ...]:
        self.ensure_connection()
        with self.wrap_database_errors:
            return tuple(map(int, self.connection.execute("SELECT sqlite_version()").scalar().split(".")))

    def create_cursor(self, name: str | None = None) -> Any:
        return self.connection.cursor(Cursor)

    def is_in_memory_db(self) -> bool:
        return False

    def _set_autocommit(self, autocommit: bool) -> None:
        with self.wrap_database_errors:
            if self.connection.like_sqlite3:  # In that mode, `autocommit` would disable commit() and rollback().
                self.connection.isolation_level = None if autocommit else ""
            else:
                self.connection.autocommit = autocommit

    def _savepoint_rollback(self, sid: str) -> None:
        self._rolled_back_to = sid
        with self._deferring_lost_transaction():
            super()._savepoint_rollback(sid)

    def _savepoint_commit(self, sid: str) -> None:
        is_cleanup = sid == self._rolled_back_to
        with self._deferring_lost_transaction() if is_cleanup else contextlib.nullcontext():
            super()._savepoint_commit(sid)

    @contextlib.contextmanager
    def _deferring_lost_transaction(self) -> Iterator[None]:
        """Let the outer block's next statement or its commit report a lost transaction.

        If an inner block's cleanup fails, Django discards the error and silently rolls back the outer block.
        """
        try:
            yield
        except django.db.Error:
            if not self.connection._session.transaction.is_lost():
                raise

    def _start_transaction_under_autocommit(self) -> None:
        self.cursor().execute(f"BEGIN {self.transaction_mode}" if self.transaction_mode else "BEGIN")


def _convert_placeholders(sql: str, parameters: Parameters) -> str:
    if isinstance(parameters, Mapping):
        return sql % {name: f":{name}" for name in parameters}
    return str(base.FORMAT_QMARK_REGEX.sub("?", sql).replace("%%", "%"))


udf_loader.want("django")
