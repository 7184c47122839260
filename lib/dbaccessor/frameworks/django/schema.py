"""Adapts Django's SQLite schema editor, which copies a table for most changes, to the transaction size limit."""

from __future__ import annotations

from typing import Any, Final

from django.db import NotSupportedError, models
from django.db.backends.base.schema import BaseDatabaseSchemaEditor
from django.db.backends.sqlite3 import schema

from dbaccessor import dbapi
from dbaccessor.dqlite.workarounds import size_limits

# A smaller table is copied as on SQLite, so that no default stays in its definition.
LARGE_TABLE_BYTES = 8 << 20
_DATABASE_BYTES: Final = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size"
# With libdqlite, dbstat's pgsize column is wrong.
_USED_BYTES: Final = (
    "SELECT total((SELECT payload + 4 * ncell FROM dbstat WHERE aggregate = TRUE AND name = s.name))"
    " FROM sqlite_schema AS s WHERE tbl_name = ?1 COLLATE NOCASE AND (type = 'table' OR type = 'index' AND ?2)"
)
_MORE_ROOM: Final = ", or make sure that every member is upgraded, and has enough free memory and disk space"


class SchemaEditor(schema.DatabaseSchemaEditor):
    """Runs Django's migrations."""

    _keeps_default = False

    def add_field(self, model: Any, field: Any) -> None:
        """Add a column with a constant default to a large table without touching a row."""
        if not self._has_constant_default(field) or self._measure(model) < LARGE_TABLE_BYTES:
            super().add_field(model, field)
            return
        self._keeps_default = True
        try:
            BaseDatabaseSchemaEditor.add_field(self, model, field)
        finally:
            self._keeps_default = False

    def remove_field(self, model: Any, field: Any) -> None:
        if not field.many_to_many and field.db_type(self.connection) and not getattr(field, "generated", False):
            self._require_room(model, field, indexes=False)  # DROP COLUMN rewrites every row.
        super().remove_field(model, field)

    def skip_default_on_alter(self, field: Any) -> bool:
        """SQLite cannot drop a default. The old rows also need it, because they do not store the new column."""
        return self._keeps_default

    def _iter_column_sql(self, *arguments: Any) -> Any:
        # Django would leave out the default of a nullable column if it cannot be dropped.
        keeps_default = self._keeps_default
        self._keeps_default = False
        parts = list(super()._iter_column_sql(*arguments))
        self._keeps_default = keeps_default
        return parts

    def _remake_table(self, model: Any, create_field: Any = None, delete_field: Any = None, **options: Any) -> Any:
        self._require_room(model, delete_field, indexes=True)
        return super()._remake_table(model, create_field, delete_field, **options)

    def _has_constant_default(self, field: Any) -> bool:
        if field.many_to_many or field.primary_key or field.unique or getattr(field, "generated", False):
            return False
        if (db_default := getattr(field, "db_default", models.NOT_PROVIDED)) is not models.NOT_PROVIDED:
            return isinstance(db_default, models.Value) or not hasattr(db_default, "resolve_expression")
        return field.column is not None and self.effective_default(field) is not None

    def _require_room(self, model: Any, dropped_field: Any, *, indexes: bool) -> None:
        if self.collect_sql or (size := self._measure(model, indexes=indexes)) < LARGE_TABLE_BYTES:
            return
        table = model._meta.db_table
        limit = self._query_number(f"SELECT {size_limits.COMMIT_FUNCTION}()")
        if 0 < limit < size and dropped_field is not None:
            column = self.quote_name(dropped_field.column)
            size -= self._query_number(f"SELECT total(length(CAST({column} AS BLOB))) FROM {self.quote_name(table)}")
        if 0 < limit < size:
            raise NotSupportedError(
                f"this migration would copy table {table}, which is {size >> 20} MiB, but a transaction is limited to"
                f" {limit >> 20} MiB: move the rows to a new model in batches, in a migration with atomic = False"
                f"{_MORE_ROOM if limit < size_limits.MAX_COMMIT_BYTES else ''}"
            )

    def _measure(self, model: Any, *, indexes: bool = True) -> int:
        """Return the bytes that the table uses, or 0 if the whole database is small."""
        if self._query_number(_DATABASE_BYTES) < LARGE_TABLE_BYTES:
            return 0
        return self._query_number(_USED_BYTES, model._meta.db_table, indexes)

    def _query_number(self, sql: str, *values: object) -> int:
        """Run a query for a number, bypassing Django's query log. Return 0 if the leader lacks what the query needs."""
        self.connection.ensure_connection()
        with self.connection.wrap_database_errors:
            try:
                return int(self.connection.connection.execute(sql, values).scalar())
            except dbapi.OperationalError as error:
                if "no such" not in str(error):
                    raise
        return 0
