"""Dropped databases."""

from mutation.change import Change

_TESTS = "tests/functional/dbaccessor/cli/test_databases.py::"

CHANGES = (
    Change(
        "an open connection continues on the empty remains of a dropped database",
        "dbaccessor.client.aio.tombstones:seal",
        "lambda tx, incarnation=None: schema.empty(tx)",
        f"{_TESTS}test_an_open_connection_cannot_write_to_a_dropped_database[False-True]",
    ),
    Change(
        "a program creates a dropped database again",
        "dbaccessor.client.aio.tombstones:add",
        """lambda tx, name, incarnation: tx.execute("DELETE FROM namespace_list WHERE namespace = ?", (name,))""",
        f"{_TESTS}test_an_interrupted_drop_leaves_all_data_or_none_and_can_be_completed",
    ),
)
