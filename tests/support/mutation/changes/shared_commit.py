"""Deliberate bugs in the commit that several callers share."""

from mutation.change import Change

_CLIENT = "tests/functional/dbaccessor/client/test_shared_commit.py"
_LEADER = "tests/functional/dbaccessor/dqlite/test_sharing_leader.py"
_SHARING = "engine/src/shared_commit.c"
_UNLIKE = f"{_LEADER}::test_connections_with_other_limits_or_settings_share_nothing"

CHANGES = (
    Change(
        "a failed write of a shared commit leaves its first rows behind",
        _SHARING,
        old='"ROLLBACK TO guest; RELEASE guest"',
        instead='"RELEASE guest"',
        test=f"{_LEADER}::test_a_failing_write_changes_nothing_and_the_others_commit_once",
    ),
    Change(
        "one write's rollback fails the write that has got the lock",
        _SHARING,
        old="exec->status == RAFT_OK || share->guest_count == 0 || leader->aborting",
        instead="true",
        test=f"{_LEADER}::test_a_failing_write_changes_nothing_and_the_others_commit_once",
    ),
    Change(
        "a write is acknowledged although its shared transaction was rolled back",
        _SHARING,
        old="!(is_proposed && guest->share.is_included)",
        instead="!guest->share.is_included",
        test=f"{_LEADER}::test_a_write_does_not_fail_for_a_row_that_is_never_committed",
    ),
    Change(
        "a write of a shared commit hides another one's violation of a foreign key",
        _SHARING,
        old=" && !violates_deferred_key(host->db)",
        instead="",
        test=f"{_LEADER}::test_a_later_write_does_not_hide_the_violation_of_a_deferred_key",
    ),
    Change(
        "a shared write is acknowledged without a quorum",
        _SHARING,
        old="exec->proposal_status",
        instead="RAFT_OK",
        test=f"{_LEADER}::test_write_in_a_shared_commit_gets_the_outcome_from_raft",
    ),
    Change(
        "a committed write fails because another client has left",
        _SHARING,
        old="exec->proposal_status",
        instead="exec->status",
        test=f"{_LEADER}::test_write_in_a_shared_commit_gets_the_outcome_from_raft",
    ),
    Change(
        "a write of a shared commit sees another one's rowid",
        _SHARING,
        old="sqlite3_set_last_insert_rowid(host->db, 0);",
        instead="",
        test=f"{_LEADER}::test_a_write_does_not_see_the_rowid_of_another",
    ),
    Change(
        "an application's write runs on a connection that is not confined",
        _SHARING,
        old="host->is_confined == guest->is_confined && ",
        instead="",
        test=_UNLIKE,
    ),
    Change(
        "an application's write runs with another connection's limit of size",
        _SHARING,
        old="host->max_pages == guest->max_pages",
        instead="true",
        test=_UNLIKE,
    ),
    Change(
        "a write runs with another connection's foreign_keys",
        _SHARING,
        old="return is_on;",
        instead="return 0;",
        test=_UNLIKE,
    ),
    Change(
        "a write runs with another connection's pragmas and temporary triggers",
        _SHARING,
        old="!client->has_own_settings",
        instead="true",
        test=_UNLIKE,
    ),
    Change(
        "a shared write can end the transaction of others, or change their connection",
        _SHARING,
        old="host->runs_shared_sql = true;",
        instead="",
        test=f"{_LEADER}::test_a_shared_write_may_only_change_rows",
    ),
    Change(
        "a shared write whose answer is lost runs again",
        "dbaccessor.client.core.replay:ReplayableTransaction._resolve",
        """
async def changed(self, lost, mark, doubt):
    self.release(close=True)
""",
        f"{_CLIENT}::test_a_statement_whose_request_or_answer_is_lost_commits_once",
    ),
    Change(
        "a comment at the end of a shared write swallows its mark",
        "dbaccessor.client.core.sharing:_without_last_comment",
        "lambda sql: sql",
        f"{_CLIENT}::test_a_statement_whose_request_or_answer_is_lost_commits_once",
    ),
    Change(
        "a shared write returns its texts as numbers",
        _SHARING,
        old="sqlite3_column_type(statement, column) == SQLITE_INTEGER",
        instead="true",
        test=f"{_CLIENT}::test_rows_that_a_mark_cannot_hold_come_from_a_transaction",
    ),
    Change(
        "a call of Database.execute overtakes an earlier one",
        "dbaccessor.client.aio.write_order:WriteOrder.make_mark",
        "lambda self, turn, anchor: setattr(turn, 'after', None) or original(self, turn, anchor)",
        f"{_CLIENT}::test_the_writes_of_a_database_keep_the_order_of_their_calls",
    ),
    Change(
        "a transaction overtakes an earlier call of Database.execute",
        "dbaccessor.client.aio.write_order:WriteOrder.transaction",
        "lambda self, deadline: contextlib.nullcontext()",
        f"{_CLIENT}::test_the_writes_of_a_database_keep_the_order_of_their_calls",
    ),
    Change(
        "a write of a group hides the violated deferred key of an earlier one",
        "dbaccessor.dqlite.protocol.group:_outcome_of",
        "lambda answers: original(answers._replace(check=None))",
        "tests/functional/dbaccessor/client/test_backlog.py::test_each_call_has_the_outcome_that_it_would_have_alone",
    ),
    Change(
        "a group overtakes a transaction that waits",
        "dbaccessor.client.aio.backlog:Backlog.waiting",
        "lambda self, write: original(self, write) if write else contextlib.nullcontext()",
        "tests/functional/dbaccessor/client/test_backlog.py::test_no_group_overtakes_a_transaction",
    ),
    Change(
        "shared writes overtake a writer that waits",
        _SHARING,
        old="QUEUE_DATA(queue_head(waiting), struct exec, queue)",
        instead="QUEUE_DATA(queue_tail(waiting), struct exec, queue)",
        test=f"{_LEADER}::test_no_write_overtakes_one_that_cannot_share",
    ),
    Change(
        "a shared write is left in doubt at its deadline",
        "dbaccessor.client.core.sharing:commit",
        "lambda connection, call, mark, seconds, _, **more: original(connection, call, mark, seconds, 0, **more)",
        f"{_CLIENT}::test_a_statement_that_misses_its_deadline_is_not_in_doubt",
    ),
)
