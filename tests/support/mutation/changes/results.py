"""Deliberate bugs in the values that the leader computes, stores and sends."""

from mutation.change import Change

_TESTS = "tests/functional/dbaccessor/dqlite"

CHANGES = (
    Change(
        "a batch commits the rows that its failed write has kept, and then writes them again",
        "dbaccessor.dqlite.protocol.batch:BEFORE_COMMIT",
        '""',
        "tests/functional/dbaccessor/client/test_batch_writer.py::test_rows_that_a_failed_write_keeps_are_not_committed",
    ),
    Change(
        "a client without a time zone is told that its write has failed, although the transaction keeps it",
        "engine/src/client_hooks.c",
        old="client->account->refusal = REFUSED_FOR_NUL;",
        instead="",
        test=f"{_TESTS}/test_text_with_nul.py::test_other_client_gets_an_error_and_changes_nothing",
    ),
    Change(
        "a write of a shared commit uses the time zone of another program",
        "engine/src/shared_commit.c",
        old="time_zone_equals(host->time_zone, guest->time_zone)",
        instead="true",
        test=f"{_TESTS}/test_sharing_leader.py::test_each_write_uses_the_time_zone_of_its_own_client",
    ),
    Change(
        "a pooled connection keeps the time zone that the program had earlier",
        "dbaccessor.dqlite.protocol.base_connection:BaseConnection.update_session",
        "WireConnection.update_session",
        f"{_TESTS}/test_time_zones.py::test_schema_uses_the_zone_of_each_write",
    ),
    Change(
        "a terminal changes the values of an export",
        "dbaccessor.support.text.standard_output:_is_terminal",
        "lambda: False",
        "tests/unit/controller/hactl/test_sql.py::test_csv_on_a_terminal_is_exact_or_fails",
    ),
)
