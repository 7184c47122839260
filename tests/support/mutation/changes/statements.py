"""Deliberate bugs in the guards against statements that end a node."""

from mutation.change import Change

_LIMITS = "tests/functional/dbaccessor/dbapi/test_limits.py"

CHANGES = (
    Change(
        "a wide row at the end of a page overwrites the leader's heap",
        "dbaccessor.sql.wide_rows:ENLARGE",
        '"SELECT 1"',
        f"{_LIMITS}::test_a_wide_row_may_begin_at_the_end_of_a_page",
        is_unpatched=True,
    ),
    Change(
        "a result with 17 columns counts as narrow",
        "dbaccessor.sql.wide_rows:_MAX_NARROW_COLUMNS",
        "17",
        "tests/unit/dbaccessor/sql/test_statements.py"
        "::test_width_is_many_once_the_header_of_a_row_is_longer_than_a_word",
    ),
    Change(
        "an endless statement keeps the write lock after its caller has given up",
        "dbaccessor.unpatched.abandoned_statements:WRITER_GRACE_REPEATS",
        "10**6",
        f"{_LIMITS}::test_an_endless_statement_in_a_transaction_ends_with_its_deadline",
        is_unpatched=True,
    ),
    Change(
        "a writer that is being interrupted commits, and the node aborts in its checkpoint",
        "dbaccessor.unpatched.sqlite_hooks:Hooks._before_commit",
        "lambda self, db: self._tokens.abandoned.clear() or original(self, db)",
        "tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py::test_a_writer_that_is_being_interrupted_cannot_commit",
        is_unpatched=True,
    ),
    Change(
        "a group commit asks for wide rows without a guard",
        "dbaccessor.dqlite.protocol.base_connection:BaseConnection.vet_batch",
        "lambda self, write, ask, *_: __import__('asyncio').sleep(0, ask)",
        f"{_LIMITS}::test_a_batch_may_ask_for_wide_rows",
        is_unpatched=True,
    ),
)
