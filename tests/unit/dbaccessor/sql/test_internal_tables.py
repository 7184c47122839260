"""Internal tables are recognized by their definitions, and their names are reserved."""

import pytest

from dbaccessor import errors
from dbaccessor.client.aio import namespaces, schema
from dbaccessor.sql import internal_tables, tokens


@pytest.mark.parametrize(
    "sql",
    [
        "CREATE TABLE IF NOT EXISTS schema_patch (number INTEGER PRIMARY KEY, name TEXT)",
        'create temp table "Schema_Needs" (version)',
        "CREATE VIEW IF NOT EXISTS main.[schema_incarnation] AS SELECT 1",
        "CREATE UNIQUE INDEX SCHEMA_PATCH ON t (a)",
        "CREATE VIRTUAL TABLE schema_patch USING fts5 (a)",
        "ALTER TABLE t RENAME TO schema_patch",
    ],
)
def test_reserved_name_is_refused(sql: str):
    with pytest.raises(errors.Refused, match="the name schema_.* is reserved.*different name"):
        internal_tables.check_statement(sql, tokens.split(sql))


@pytest.mark.parametrize(
    "sql",
    [
        namespaces.CREATE_FENCE,
        *(table.format("schema") for table in schema.LEDGER_TABLES),
        "CREATE TABLE schema_change (script)",
        "CREATE TABLE t (schema_patch)",
        "ALTER TABLE t RENAME a TO schema_patch",
        "ALTER TABLE schema_patch RENAME TO mine",
        "CREATE TABLE",
    ],
)
def test_other_statements_are_accepted(sql: str):
    assert internal_tables.check_statement(sql, tokens.split(sql)) is None
