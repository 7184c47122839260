"""Deliberate bugs in the watch of a table."""

from mutation.change import Change

_WATCH = "tests/functional/dbaccessor/client/test_watch.py"
_REPLACE = "tests/functional/dbaccessor/dqlite/test_replace_patch.py"

CHANGES = (
    Change(
        "a watch rounds a real key",
        "dbaccessor.client.aio.changelog:_encode",
        'lambda values: original(values).replace("%!.20E", "%!.14E")',
        f"{_WATCH}::test_keys_of_every_type_come_back_exactly",
    ),
    Change(
        "a watch trusts changes under a newer trigger",
        "dbaccessor.client.aio.changelog:_before",
        'lambda table, operation: original(table, operation).replace(" WHEN ", " WHEN 0 AND ")',
        f"{_WATCH}::test_a_change_under_a_later_trigger_raises_changes_missed_once",
    ),
    Change(
        "a watch trusts triggers that a migration has made again",
        "dbaccessor.client.aio.changelog:judge",
        "lambda table, state: Triggers.CURRENT if len(json.loads(state)) == 7 else original(table, state)",
        f"{_WATCH}::test_a_rebuild_that_keeps_the_triggers_raises_changes_missed",
    ),
    Change(
        "a watch silently misses a row that REPLACE deletes under a 0.11.0 leader",
        "dbaccessor.client.aio.changelog:_may_replace_other_key",
        'lambda table: "0"',
        f"{_REPLACE}::test_a_stock_sqlite_logs_a_doubt_wherever_replace_can_delete_another_key",
    ),
    Change(
        "a watch writes into the user's table schema_change",
        "dbaccessor.client.aio.watch:Watch._check_names",
        "lambda self, query: asyncio.sleep(0)",
        f"{_WATCH}::test_user_table_named_like_the_log_is_left_alone",
    ),
)
