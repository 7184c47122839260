"""Deliberate bugs in the limits on the size of a transaction, a database and a search."""

from mutation.change import Change

_HOOKS = "tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py"
_WORKAROUNDS = "dbaccessor.dqlite.workarounds"

CHANGES = (
    Change(
        "a database grows to the size at which libdqlite loses a page",
        "dbaccessor.dqlite.engine_guards:EngineGuards.apply_limits",
        "lambda self: self._c.dbaccessor_set_limits(1 << 30, 1 << 30, 1 << 40, 1 << 30, True)",
        f"{_HOOKS}::test_a_full_database_refuses_to_grow",
    ),
    Change(
        "the statements of clients may take all memory",
        f"{_WORKAROUNDS}.size_limits:for_statements",
        "lambda: 1 << 30",
        "tests/functional/dbaccessor/dqlite/test_statement_limits.py"
        "::test_a_request_that_is_larger_than_the_limit_fails_and_keeps_the_connection",
    ),
    Change(
        "an import says nothing about a database that cannot grow",
        f"{_WORKAROUNDS}.size_limits:database_warning",
        "lambda name, size_bytes: None",
        "tests/functional/dbaccessor/cli/test_commands.py::test_a_file_above_the_size_limit_is_imported_with_a_warning",
    ),
    Change(
        "a search with a long chain of NOT overflows the leader's stack",
        "dbaccessor.sql.statements:MAX_NEGATIONS",
        "10**6",
        "tests/functional/dbaccessor/dbapi/test_limits.py::test_a_search_has_up_to_50000_negations",
    ),
)
