"""Deliberate bugs in the rule that a result belongs to one schema, and to its own caller."""

from mutation.change import Change

_LOCAL_READS = "tests/unit/dbaccessor/client/local_reads"
_COUNTERS = "tests/functional/dbaccessor/client/test_task_counters.py"
_MIGRATIONS = "tests/functional/dbaccessor/dbapi/test_migrations.py"

CHANGES = (
    Change(
        "a migration comes between a result's rows and its types",
        "dbaccessor.sql.result_columns:TYPES_QUERY",
        "f'SELECT {FUNCTION}(?, 1), (SELECT 1 FROM sqlite_schema)'",
        f"{_MIGRATIONS}::test_each_value_goes_to_the_converter_of_its_own_type",
    ),
    Change(
        "a pooled connection answers from a view that was replaced",
        "dbaccessor.sql.statements:_uses_schema",
        "lambda verb, tokens: verb != 'SELECT'",
        f"{_MIGRATIONS}::test_a_view_without_a_table_is_never_stale",
    ),
    Change(
        "a query does not ask the engine for the present schema",
        "dbaccessor.dqlite.protocol.wire:with_header_flag",
        "lambda request, mark: request",
        f"{_MIGRATIONS}::test_a_view_without_a_table_is_never_stale",
    ),
    Change(
        "a pooled connection refuses a value for a new column",
        "dbaccessor.dqlite.protocol.pipeline:LOCK",
        "_requests('BEGIN IMMEDIATE')[0]",
        f"{_MIGRATIONS}::test_a_write_is_compiled_with_the_newest_schema",
    ),
    Change(
        "a connection returns to the pool within its read transaction",
        "dbaccessor.dqlite.protocol.pipeline:RELEASE",
        "REFRESH[0]",
        f"{_MIGRATIONS}::test_a_refused_query_leaves_no_old_state_on_its_connection",
    ),
    Change(
        "another program commits to the replica",
        "dbaccessor.member.replica.wal_index:WalIndex.take_write_lock",
        "lambda self: None",
        "tests/unit/dbaccessor/member/replica/test_wal_file.py::test_another_sqlite_cannot_write_before_or_after_a_checkpoint",
    ),
    Change(
        "a replica that another program has overwritten is served",
        "dbaccessor.member.replica.wal_file:WalFile.check_unchanged",
        "lambda self: None",
        "tests/functional/dbaccessor/client/local_reads/test_freshness.py::test_overwritten_replica_serves_no_query_and_is_rebuilt",
    ),
    Change(
        "the replica answers from a view that was replaced",
        "dbaccessor.client.local_reads.replica_connection:ReplicaConnection._refresh_schema",
        "lambda self: None",
        f"{_LOCAL_READS}/test_replica_connection.py::test_a_cached_query_follows_a_view_without_a_table",
    ),
    Change(
        "changes() counts the rows of another task",
        "dbaccessor.sql.counters:called_by",
        "lambda tokens: frozenset()",
        f"{_COUNTERS}::test_a_counter_that_an_earlier_call_has_set_is_refused",
    ),
)
