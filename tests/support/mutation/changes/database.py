"""Deliberate bugs in transactions and reads."""

from mutation.change import Change

CHANGES = (
    Change(
        "a scheduled backup deletes those that an operator has made",
        "backup.names:expired",
        "lambda files, cluster_uuid, keep, new: sorted(files)[:-keep]",
        "tests/unit/charm/backup/test_backups.py::test_only_the_oldest_scheduled_backups_of_the_same_cluster_expire",
    ),
    Change(
        "after the clock was set back, a scheduled backup deletes itself",
        "backup.names:expired",
        "lambda files, cluster_uuid, keep, new: original(files, cluster_uuid, keep, max(files))",
        "tests/unit/charm/backup/test_backups.py::test_the_new_backup_is_kept_even_if_the_clock_was_set_back",
    ),
    Change(
        "a read is believed though no other voter confirms it",
        "dbaccessor.client.core.leader_check:LeaderCheck.confirm",
        """
async def changed(self, connection, members=None, *, deadline):
    return None
""",
        "tests/unit/dbaccessor/client/aio/test_confirm.py::test_read_needs_confirmation_by_half_of_the_other_voters",
    ),
    Change(
        "a read is believed though the voters asked beside it say nothing",
        "dbaccessor.client.core.leader_check:LeaderCheck.is_confirmed",
        """
async def changed(self, round_, connection, members):
    return True
""",
        "tests/unit/dbaccessor/client/aio/test_confirm_beside.py::test_term_report_for_an_earlier_read_never_counts",
    ),
    Change(
        "a blocking read is believed though the voters say nothing",
        "dbaccessor.client.sync.leader_check:Poll.confirmed_by",
        "lambda self: {voter.name for voter in self._voters} | original(self)",
        "tests/unit/dbaccessor/client/sync/test_voters.py::test_late_answer_does_not_confirm_the_next_read",
    ),
    Change(
        "after SQLite has rolled back, the next statements commit one by one",
        "dbaccessor.dqlite.protocol.base_connection:BaseConnection.is_in_transaction",
        """
async def changed(self, **options):
    return True
""",
        "tests/functional/dbaccessor/dbapi/test_connection.py::test_after_sqlite_has_rolled_back_nothing_runs_until_rollback",
    ),
    Change(
        "a member that has lost its disk founds a second cluster while the others are down",
        "dbaccessor.standalone.process.bootstrap:_ask",
        """
async def changed(dialer, member, address):
    answer = await original(dialer, member, address)
    return Answer(accepted=True) if isinstance(answer, str) else answer
""",
        "tests/functional/dbaccessor/standalone/test_members.py::test_bootstrap_needs_all_members_and_a_lost_disk_bootstraps_nothing",
    ),
    Change(
        "a COMMIT in doubt is sent again: a row may be written twice",
        "dbaccessor.client.retry:Retries.run",
        "lambda self, attempt, *arguments: run_idempotent(lambda: attempt(*arguments), self.deadline)",
        "tests/unit/dbaccessor/client/aio/test_database.py::test_commit_in_doubt_raises_indefinite_without_a_retry",
    ),
    Change(
        "a retry says that nothing was done, though the attempt before it may have been committed",
        "dbaccessor.client.retry:Doubt.__exit__",
        "lambda self, *ending: None",
        "tests/unit/dbaccessor/client/test_retry.py::test_not_ready_after_indefinite_raises_indefinite",
    ),
    Change(
        "a forked child keeps the node's locks and port, so that the member cannot start again",
        "dbaccessor.member.forks:_belongs_to_node",
        "lambda entry, paths, port: False",
        "tests/functional/dbaccessor/test_accessor.py::test_a_member_starts_again_while_a_child_that_it_forked_lives",
    ),
    Change(
        "a frozen client keeps the write lock that others wait for",
        "dbaccessor.member.proxy.revocation:Admitted._end_frozen_writers",
        "lambda self, limit_seconds: None",
        "tests/unit/dbaccessor/member/proxy/test_forwarding.py"
        "::test_silent_holder_of_the_write_lock_is_disconnected_for_a_waiter",
    ),
    Change(
        "a statement that kills nodes is let through",
        "dbaccessor.sql.statements:_read_short",
        'lambda sql: original(re.sub("(?i)returning.*", "", sql))',
        "tests/unit/dbaccessor/sql/test_statements.py::test_write_with_returning_never_passes_as_a_plain_write",
    ),
)
