"""The SQLAlchemy dialect for `dbaccessor:///DATABASE?…`. The query string holds `dbaccessor.connect` arguments.

The alternative scheme `sqlite+dbaccessor` is for programs that choose their SQL by the URL's prefix.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any, Final

from sqlalchemy import event, exc, pool
from sqlalchemy.dialects.sqlite.base import SQLiteCompiler, SQLiteDialect, SQLiteExecutionContext
from sqlalchemy.dialects.sqlite.pysqlite import SQLiteDialect_pysqlite
from sqlalchemy.engine import URL, Connection, Engine
from sqlalchemy.engine.interfaces import ExecuteStyle

from dbaccessor import dbapi
from dbaccessor.dqlite import udf_loader
from dbaccessor.frameworks.async_connection import ThreadedConnection
from dbaccessor.frameworks.rows_ahead import RowsAhead
from dbaccessor.sql import column_types

# As with sqlite3, queries before a transaction's first write run outside it. SERIALIZABLE locks at the first query.
# READ UNCOMMITTED is the same as READ COMMITTED, as it is for a SQLite file without a shared cache.
# CONCURRENT is SERIALIZABLE with BEGIN CONCURRENT.
_LEVELS: Final = ("READ COMMITTED", "READ UNCOMMITTED", "SERIALIZABLE", "CONCURRENT", "AUTOCOMMIT")


def _boolean(text: str) -> bool:
    return bool(("false", "true", "0", "1", "off", "on").index(text.lower()) % 2)


_ARGUMENTS: Final[dict[str, Callable[[str], object]]] = {
    **dict.fromkeys(("directory", "address", "members", "secret", "tls", "cluster", "departed", "failure_domain"), str),
    "listen": str,
    **dict.fromkeys(
        ("port", "network_latency_ms", "max_value_mib", "history_hours", "detect_types", "cached_statements"), int
    ),
    **dict.fromkeys(("start_seconds", "wait_seconds", "statement_seconds", "idle_seconds", "timeout"), float),
    "stale_seconds": float,
    **dict.fromkeys(("foreign_keys", "check_same_thread", "like_sqlite3"), _boolean),
    **dict.fromkeys(("local_reads", "local_transactions"), _boolean),
}


def _as_integer(number: str) -> str:
    """Return SQL that casts a whole number to an integer. For sqlite3, SQLAlchemy substitutes Python's `floor`."""
    return f"iif({number} BETWEEN -9e18 AND 9e18, CAST({number} AS INTEGER), {number})"


class _Compiler(SQLiteCompiler):
    locks = False

    def for_update_clause(self, select: Any, **kw: Any) -> str:
        self.locks = True
        return ""

    def visit_floor_func(self, function: Any, **kw: Any) -> str:
        return _as_integer(f"floor{self.function_argspec(function, **kw)}")

    def visit_floordiv_binary(self, binary: Any, operator: Any, **kw: Any) -> str:
        sql: str = super().visit_floordiv_binary(binary, operator, **kw)
        return _as_integer(sql) if sql.startswith("FLOOR(") else sql


class _Context(SQLiteExecutionContext):
    may_run_ahead = False
    rows_ahead: RowsAhead | None = None

    def pre_exec(self) -> None:
        connection = self.cursor.connection
        is_transactional = connection.in_transaction or not connection.commits_each_write
        if getattr(self.compiled, "locks", False) and is_transactional:
            # SQLite lacks FOR UPDATE, so take the write lock. This sends nothing, so it does not block an event loop.
            connection._lock_at_next_statement()
        # In autocommit mode, each row is committed on its own.
        self.may_run_ahead = is_transactional and self.execute_style is ExecuteStyle.INSERTMANYVALUES

    def create_server_side_cursor(self) -> Any:
        return self.create_default_cursor()


class Dialect(SQLiteDialect):
    """The synchronous dialect. It keeps SQLite's SQL and name, so that Alembic and `sqlite_…` arguments work.

    A failover does not invalidate pooled connections, because a DB-API connection finds the new leader automatically.
    """

    driver = "sync"
    supports_statement_cache = True
    returns_native_bytes = True
    colspecs = SQLiteDialect_pysqlite.colspecs  # These types implement `native_datetime`.
    statement_compiler = _Compiler
    execution_ctx_cls = _Context

    @classmethod
    def import_dbapi(cls) -> Any:
        return dbapi

    @classmethod
    def get_pool_class(cls, url: URL) -> type[pool.Pool]:
        return pool.QueuePool

    def create_connect_args(self, url: URL) -> tuple[list[Any], dict[str, Any]]:
        if url.host or url.port or url.username or url.password:
            raise exc.ArgumentError(
                "the URL must not have a host, port or login: use"
                " dbaccessor:///DATABASE?directory=…&address=…&members=…"
            )
        arguments: dict[str, Any] = {"database": url.database} if url.database else {}
        for name, values in url.normalized_query.items():
            if name not in _ARGUMENTS:
                raise exc.ArgumentError(f"unknown URL argument {name}; valid arguments are {', '.join(_ARGUMENTS)}")
            text = ",".join(values)
            try:
                arguments[name] = _ARGUMENTS[name](text)
            except ValueError:
                raise exc.ArgumentError(f"{text!r} is not a valid value for the URL argument {name}") from None
        return [], arguments

    @classmethod
    def get_async_dialect_cls(cls, url: URL) -> type[Dialect]:
        return AsyncDialect

    def connect(self, *cargs: Any, **cparams: Any) -> Any:
        connection = dbapi.connect(*cargs, **cparams)
        connection.named_rows = False
        return connection

    def do_execute(self, cursor: Any, statement: str, parameters: Any, context: Any = None) -> None:
        if isinstance(context, _Context) and context.may_run_ahead:
            context.may_run_ahead = False
            # Otherwise SQLAlchemy has put several rows into this statement, or an event listener has changed it.
            if statement == context.statement and parameters is context.parameters[0]:
                context.rows_ahead = RowsAhead(statement, context.parameters)
                self._call(cursor, context.rows_ahead.run, cursor.connection)
        if isinstance(context, _Context) and context.rows_ahead is not None:
            context.rows_ahead.deliver(cursor, statement, parameters)
        else:
            cursor.execute(statement, parameters)

    def _call(self, cursor: Any, function: Callable[..., None], *arguments: object) -> None:
        """Call a function that uses the cursor's connection."""
        function(*arguments)

    def do_ping(self, dbapi_connection: Any) -> bool:
        connection = self.get_driver_connection(dbapi_connection)
        serializable = connection.serializable
        connection.serializable = False  # A ping must not begin a transaction.
        try:
            return super().do_ping(dbapi_connection)
        finally:
            connection.serializable = serializable

    def do_commit(self, dbapi_connection: Any) -> None:
        """Commit, and roll back on failure.

        SQLAlchemy does not allow a second commit, and would return the connection to its pool without a rollback.
        """
        try:
            dbapi_connection.commit()
        except Exception:
            dbapi_connection.rollback()
            raise

    def is_disconnect(self, e: Exception, connection: Any, cursor: Any) -> bool:
        return isinstance(e, dbapi.ProgrammingError) and "closed database" in str(e)

    def get_isolation_level_values(self, dbapi_connection: Any) -> Any:
        return _LEVELS

    def get_isolation_level(self, dbapi_connection: Any) -> Any:
        connection = self.get_driver_connection(dbapi_connection)
        if connection.serializable:
            return "CONCURRENT" if connection.concurrent else "SERIALIZABLE"
        return "READ UNCOMMITTED" if getattr(connection, "_allows_dirty_reads", False) else "READ COMMITTED"

    def set_isolation_level(self, dbapi_connection: Any, level: str) -> None:
        connection = self.get_driver_connection(dbapi_connection)
        if connection.like_sqlite3:
            connection.isolation_level = None if level == "AUTOCOMMIT" else ""
        else:
            connection.autocommit = level == "AUTOCOMMIT" or dbapi.LEGACY_TRANSACTION_CONTROL
        connection.serializable = level in ("SERIALIZABLE", "CONCURRENT")
        connection.concurrent = level == "CONCURRENT"
        connection._allows_dirty_reads = level == "READ UNCOMMITTED"  # This only affects `get_isolation_level`.

    def detect_autocommit_setting(self, dbapi_conn: Any) -> bool:
        return bool(self.get_driver_connection(dbapi_conn).commits_each_write)

    def _get_server_version_info(self, connection: Connection) -> tuple[int, ...]:
        return tuple(map(int, connection.exec_driver_sql("SELECT sqlite_version()").scalar_one().split(".")))

    def _resolve_type_affinity(self, type_: str) -> Any:
        return super()._resolve_type_affinity(column_types.as_declared(type_))


class AsyncDialect(Dialect):
    """The dialect for `create_async_engine`."""

    driver = "async"
    supports_statement_cache = True
    is_async = True
    has_terminate = True
    supports_server_side_cursors = True  # Required by `stream`. The rows are still held in memory.

    @classmethod
    def get_pool_class(cls, url: URL) -> type[pool.Pool]:
        return pool.AsyncAdaptedQueuePool

    def connect(self, *cargs: Any, **cparams: Any) -> Any:
        # The event loop fetches the rows that the connection's thread has received.
        cparams["check_same_thread"] = False
        return ThreadedConnection(functools.partial(super().connect, *cargs, **cparams))

    def _call(self, cursor: Any, function: Callable[..., None], *arguments: object) -> None:
        cursor._call(function, *arguments)

    def get_driver_connection(self, connection: Any) -> Any:
        return connection.blocking

    def do_terminate(self, dbapi_connection: Any) -> None:
        dbapi_connection.close()


@event.listens_for(Engine, "engine_connect")
def _refuse_swapped_driver(connection: Connection) -> None:
    """Reject our URL under another SQLite driver, which would ignore the cluster's arguments and use a local file."""
    url = connection.engine.url
    is_other_driver = connection.dialect.name == "sqlite" and not isinstance(connection.dialect, Dialect)
    if is_other_driver and url.query.keys() & {"directory", "members", "tls"}:
        connection.invalidate()
        raise exc.ArgumentError(
            f"the URL names a cluster, but the {connection.dialect.driver} driver would use the local file"
            f" {url.database}: keep the scheme sqlite+dbaccessor, which also supports asyncio, or use a plain sqlite:"
            " URL with dbaccessor.sqlite3.redirect"
        )


udf_loader.want("sqlalchemy")
