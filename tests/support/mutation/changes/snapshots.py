"""Deliberate bugs in the transactions that read from a snapshot before they write."""

from mutation.change import Change

_TESTS = "tests/functional/dbaccessor/client/test_snapshot.py"
_SAYS_YES = """
async def changed(self, _):
    return True
"""

CHANGES = (
    Change(
        "a snapshot counts as current because no new mark exists",
        "dbaccessor.client.sync.snapshot:Snapshot._end_unchanged",
        _SAYS_YES,
        f"{_TESTS}::test_commit_without_a_mark_invalidates_a_snapshot",
    ),
    Change(
        "a lost snapshot goes on with newer data",
        "dbaccessor.client.sync.snapshot:Snapshot._has_same_results",
        _SAYS_YES,
        f"{_TESTS}::test_a_lost_snapshot_whose_results_have_changed_neither_reads_nor_writes",
    ),
    Change(
        "a replay forgets what the snapshot had read",
        "dbaccessor.client.core.journal:Journal.copy",
        "lambda self: Journal()",
        f"{_TESTS}::test_a_replay_checks_what_the_snapshot_had_read",
    ),
    Change(
        "a snapshot begins without asking the leader for room",
        "dbaccessor.client.sync.snapshot:_ADMIT",
        'Query("SELECT 0")',
        f"{_TESTS}::test_many_readers_leave_connections_for_writers",
    ),
)
