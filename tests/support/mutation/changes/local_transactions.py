"""Deliberate bugs in what makes a transaction on the replica equal to one on the leader."""

from mutation.change import Change

_CODE = "dbaccessor.client.local_transactions"
_TEST = "tests/functional/dbaccessor/client/local_transactions/test_transactions.py"
_PROOF = "tests/unit/dbaccessor/client/local_reads/test_replica_client.py"
_REPEATS = "tests/functional/dbaccessor/client/local_transactions/test_repeatable.py"
_EMPTY = "tests/functional/dbaccessor/client/test_empty_writes.py"
_MOVES = f"{_REPEATS}::test_a_statement_that_the_leader_could_run_differently_moves_the_transaction"

CHANGES = (
    Change(
        "a transaction runs on a replica that lacks the last commit",
        f"{_CODE}.overlays:Overlays.catch_up",
        "lambda *_, **__: None",
        f"{_TEST}::test_a_transaction_sees_each_earlier_commit_of_another_machine",
    ),
    Change(
        "a transaction on the replica believes a deposed leader",
        "dbaccessor.client.local_reads.replica_client:ReplicaClient.has_leaders_state",
        """
def changed(self, leader, term, index, witness_terms, wait_seconds=None):
    return original(self, leader, term, index, dict.fromkeys(witness_terms, 0), wait_seconds)
""",
        f"{_PROOF}::test_a_witness_in_a_newer_term_forbids_the_transaction",
    ),
    Change(
        "a write that uses a function of the C library runs on the replica",
        f"{_CODE}.overlay:Overlay._check_dependencies",
        "lambda *_, **__: None",
        _MOVES,
    ),
    Change(
        "a transaction on the replica uses the program's time zone",
        f"{_CODE}.overlay:Overlay._check_inputs",
        "lambda *_, **__: None",
        _MOVES,
    ),
    Change(
        "the leader accepts a time that lies ahead of its clock",
        "engine/src/inputs.c",
        old="return time <= now;",
        instead="return true;",
        test=f"{_REPEATS}::test_the_leader_stores_no_time_that_its_clock_has_not_reached",
    ),
    Change(
        "the leader never gets the rows that a failed statement has kept",
        "engine/src/local_transaction.c",
        old="t->changes.digest != earlier_digest",
        instead="false",
        test=f"{_REPEATS}::test_a_violation_has_the_leaders_outcome_and_moves_only_if_it_leaves_changes",
    ),
    Change(
        "a deposed leader may answer a shared write that changes nothing",
        "dbaccessor.client.core.sharing:confirm_unchanged",
        """
async def changed(route, connection, counts):
    return wire.Result(0, 0)
""",
        f"{_EMPTY}::test_an_empty_write_does_not_succeed_without_the_voters",
    ),
    Change(
        "a deposed leader may answer a group that changes nothing",
        "dbaccessor.client.core.replay:ReplayableTransaction._prepare_mark",
        """
async def changed(self, connection, mark, deadline):
    return mark.insert(if_changed=True)
""",
        f"{_EMPTY}::test_an_empty_write_does_not_succeed_without_the_voters",
    ),
    Change(
        "a statement's open comment hides the rest of the commit",
        f"{_CODE}.leader_requests:UnsentWrites.obstacle",
        "lambda self, call: None",
        _MOVES,
    ),
    Change(
        "the leader does not check what the replica's writes change",
        f"{_CODE}.leader_requests:UnsentWrites.encode",
        """
def changed(self, *, commits):
    sql, values = original(self, commits=commits)
    return sql.replace(f"WHERE {EXPECT_FUNCTION}", f"WHERE 0 AND {EXPECT_FUNCTION}"), values
""",
        f"{_REPEATS}::test_leader_rejects_writes_whose_effect_differs_from_the_replica",
    ),
    Change(
        "a transaction moves to the leader without its earlier writes",
        f"{_CODE}.transaction:ReplicaTransaction._send_writes",
        """
async def changed(self, connection):
    pass
""",
        f"{_REPEATS}::test_error_is_raised_at_its_statement_and_the_transaction_continues",
    ),
    Change(
        "the replica plans a write with other statistics than the leader",
        f"{_CODE}.overlay:Overlay.begin",
        """
def changed(self, grant, *, foreign_keys):
    try:
        original(self, grant, foreign_keys=foreign_keys)
    except OtherEstimates:
        pass
""",
        f"{_TEST}::test_a_transaction_follows_a_migration_and_new_statistics",
    ),
    Change(
        "a replay skips the queries that have used the program's functions",
        f"{_CODE}.transaction:ReplicaTransaction._replay_once",
        """
def changed(self, deadline):
    self._has_used_definitions = False
    self._journal.entries = [entry for entry in self._journal.entries if type(entry.call) is Call]
    return original(self, deadline)
""",
        f"{_TEST}::test_a_transaction_that_has_used_a_python_function_is_not_replayed",
    ),
    Change(
        "a digest does not tell one stored integer from another",
        "engine/src/digests.c",
        old="return add_word(digest, (uint64_t)sqlite3_value_int64(value));",
        instead="return digest;",
        test=f"{_REPEATS}::test_leader_rejects_writes_whose_effect_differs_from_the_replica",
    ),
    Change(
        "an overlay keeps the pages of its last transaction",
        "engine/src/overlay.c",
        old="overlay->data_version = (uint32_t)sqlite3_column_int64(overlay->snapshot, 0);",
        instead="overlay->data_version = 0;",
        test=f"{_TEST}::test_a_transaction_sees_each_earlier_commit_of_another_machine",
    ),
    Change(
        "a client gets a write lock that was granted before a transfer of leadership",
        "dbaccessor.member.proxy.pump:Pump.resume",
        """
def changed(self):
    self.pending_responses.has_sent_ahead = False
    original(self)
""",
        "tests/unit/dbaccessor/member/proxy/test_held_answers.py::test_a_grant_from_before_the_end_of_the_drain_is_never_sent",
    ),
)
