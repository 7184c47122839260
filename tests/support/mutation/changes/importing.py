"""Imports: into a running cluster, and from another SQLite."""

from mutation.change import Change

_ONLINE = "tests/functional/dbaccessor/backup/test_importing.py::"

CHANGES = (
    Change(
        "an import overwrites an existing database",
        "dbaccessor.backup.importing:Import._require_unlisted",
        "lambda self, tx: asyncio.sleep(0)",
        f"{_ONLINE}test_command_adds_an_exact_copy_to_a_running_member_and_never_overwrites",
    ),
    Change(
        "an import overwrites the tables of an unlisted database",
        "dbaccessor.backup.importing:Import._read_content",
        "lambda self, tx: namespaces.read_incarnation(tx)",
        f"{_ONLINE}test_tables_in_an_unlisted_database_are_kept",
    ),
    Change(
        "a program creates an empty database in place of an unfinished import",
        "dbaccessor.client.aio.reservations:is_reserved",
        """
async def changed(tx, name):
    return False
""",
        f"{_ONLINE}test_import_killed_at_any_commit_shows_all_or_nothing_and_can_be_repeated[plain]",
    ),
    Change(
        "a cancelled import frees its name, but keeps its content",
        "dbaccessor.client.aio.namespaces:Databases._clear",
        "lambda self, name, incarnation, deadline: asyncio.sleep(0)",
        f"{_ONLINE}test_deletion_gives_up_a_killed_import_even_if_it_is_interrupted",
    ),
    Change(
        "an import commits an empty shadow table",
        "dbaccessor.backup.sql_dump:Dump._row_steps",
        """
def changed(self, table, late_indexes=0):
    yield Step((f"DELETE FROM {quoted(table)}",))
    yield from original(self, table, late_indexes)
""",
        f"{_ONLINE}test_content_can_be_dropped_after_every_step",
    ),
    Change(
        "an import changes the values of a generated column",
        "dbaccessor.backup.changed_values:find",
        "lambda database: None",
        f"{_ONLINE}test_a_value_that_would_change_is_refused",
    ),
    Change(
        "an import keeps the index entries that another SQLite computed",
        "dbaccessor.backup.reindexing:_rebuild",
        "lambda *_: []",
        "tests/unit/dbaccessor/backup/test_reindexing.py"
        "::test_import_and_restore_rebuild_an_index_that_another_sqlite_computed",
    ),
    Change(
        "a restore keeps an index that it cannot rebuild",
        "dbaccessor.backup.reindexing:_withdraw",
        "lambda database, name, index, error: index.describe_withdrawal(error)",
        "tests/unit/dbaccessor/backup/test_reindexing.py"
        "::test_restore_withdraws_a_unique_index_with_duplicates_until_it_is_repaired",
    ),
    Change(
        "a leader keeps the index entries that another Python computed",
        "dbaccessor.dqlite.udf_bindings:Functions.names",
        "lambda self: frozenset()",
        "tests/functional/dbaccessor/member/test_index_check.py"
        "::test_change_of_python_only_rebuilds_the_indexes_that_call_it",
    ),
)
