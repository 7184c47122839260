"""Deliberate bugs in what makes a transaction commit exactly once."""

from mutation.change import Change

_TESTS = "tests/functional/dbaccessor/client/test_failover.py"

CHANGES = (
    Change(
        "a replay goes on without comparing the results",
        "dbaccessor.client.core.journal:digest",
        'lambda outcome: b""',
        f"{_TESTS}::test_replay_with_a_different_result_commits_nothing",
    ),
    Change(
        "a replay changes a rowid that the program has read",
        "dbaccessor.client.core.journal:Entry.accept",
        "lambda self, replayed: digest(replayed) == self.digest",
        f"{_TESTS}::test_replay_that_changes_a_rowid_the_program_has_read_commits_nothing",
    ),
    Change(
        "a missing mark is believed, though its transaction can still commit",
        "dbaccessor.client.core.marking:_make_void",
        """
async def changed(route, connection, mark, deadline):
    return None
""",
        f"{_TESTS}::test_request_that_arrives_after_its_mark_was_resolved_never_commits",
    ),
    Change(
        "a transaction is replayed without asking whether it has committed",
        "dbaccessor.client.core.marking:_resolve_once",
        """
async def changed(route, mark, caller_identity, deadline, failures):
    return None
""",
        f"{_TESTS}::test_a_pruned_mark_leaves_the_commit_in_doubt",
    ),
    Change(
        "a slow statement that has lost its leader is sent to the next one",
        "dbaccessor.dqlite.protocol.wire_connection:WireConnection.conversation",
        "lambda self, seconds, *, changes, is_statement=False: original(self, seconds, changes=changes)",
        f"{_TESTS}::test_a_slow_statement_is_not_sent_to_the_next_leader",
    ),
    Change(
        "a statement under which leaders keep dying is resent until its deadline",
        "dbaccessor.client.retry:Losses.note",
        "lambda self, error, *, is_last_attempt: None",
        f"{_TESTS}::test_a_statement_under_which_leaders_keep_dying_is_not_resent",
    ),
)
