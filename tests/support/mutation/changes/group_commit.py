"""Deliberate bugs in the commit that several callers share."""

from mutation.change import Change

_TESTS = "tests/functional/dbaccessor/client/test_group_commit.py"

CHANGES = (
    Change(
        "after a rollback within a group, its later statements commit by themselves",
        "dbaccessor.dqlite.protocol.batch:_GUARD",
        'wire.encode(wire.Request(RequestType.EXEC_SQL, (0, f"SELECT 1 WHERE {CHECK_FUNCTION}()")))',
        f"{_TESTS}::test_a_failing_statement_changes_nothing_and_the_others_commit_once",
    ),
    Change(
        "a statement of a group hides another one's violation of a foreign key",
        "dbaccessor.dqlite.protocol.batch:_GUARD",
        'wire.encode(wire.Request(RequestType.EXEC_SQL, (0, "SAVEPOINT shared")))',
        f"{_TESTS}::test_a_later_statement_does_not_hide_the_violation_of_a_deferred_key",
    ),
    Change(
        "a statement whose group is in doubt runs again",
        "dbaccessor.client.core.group_commit:Share.result",
        "lambda self: self.outcome if isinstance(self.outcome, Result) else None",
        f"{_TESTS}::test_a_group_in_doubt_is_in_doubt_for_each_caller",
    ),
    Change(
        "a thread of a committed group waits for another that is stuck in a signal handler",
        "dbaccessor.client.core.group_commit:Group.is_done",
        "lambda self: False",
        f"{_TESTS}::test_a_thread_that_is_stuck_in_a_signal_handler_keeps_no_other_from_its_result",
    ),
)
