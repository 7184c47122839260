"""Deliberate bugs in what keeps a local read fresh, committed and harmless."""

from mutation.change import Change

_UNIT = "tests/unit/dbaccessor/client/local_reads"
_EXISTENCE = "tests/functional/dbaccessor/client/local_reads/test_existence.py::"

CHANGES = (
    Change(
        "a local read sees an unfinished import",
        "dbaccessor.client.local_reads.reader:LocalReader._confirm_existence",
        "lambda *_: True",
        _EXISTENCE + "test_no_api_reads_an_import_until_it_is_published",
    ),
    Change(
        "a local read sees an unfinished import that has the name of a deleted database",
        "dbaccessor.client.local_reads.replica_connection:ReplicaConnection._read_incarnation",
        "lambda self: ''",
        _EXISTENCE + "test_open_connection_reads_neither_a_deleted_database_nor_an_import_that_takes_its_name",
    ),
    Change(
        "a local read runs without its proof",
        "dbaccessor.client.local_reads.replica_client:ReplicaClient.is_fresh",
        "lambda self, moment: True",
        "tests/functional/dbaccessor/client/local_reads/test_freshness.py::test_a_local_read_sees_each_write_of_another_machine",
    ),
    Change(
        "a local read believes a deposed leader",
        "dbaccessor.client.local_reads.proof:is_confirmed",
        "lambda term, newest_terms, voters: original(0, dict.fromkeys(newest_terms, 0), voters)",
        "tests/unit/dbaccessor/client/local_reads/test_replica_client.py::test_a_witness_in_a_newer_term_forbids_the_read",
    ),
    Change(
        "the replica for local reads takes a deposed leader's entries",
        "dbaccessor.member.replica.log_tail:LogTail.read",
        """
def changed(self, term, last):
    self._verified_term = term
    return original(self, term, last)
""",
        "tests/unit/dbaccessor/member/replica/test_log_tail.py::test_a_deposed_leaders_entries_are_never_read",
    ),
    Change(
        "the replica for local reads takes a deposed leader's entries from memory",
        "dbaccessor.dqlite.raft.recent_entries:RecentEntries.find",
        "lambda self, term, index: self._by_index.get(index)",
        "tests/unit/dbaccessor/member/replica/test_log_tail.py::test_a_deposed_leaders_entries_are_never_taken_from_memory",
    ),
    Change(
        "a local read at a cheaper level misses a write of its own process",
        "dbaccessor.client.last_write:note",
        "lambda: None",
        "tests/functional/dbaccessor/client/local_reads/test_freshness.py::test_relaxed_freshness_asks_the_leader_once_and_reads_own_writes",
    ),
    Change(
        "a local read opens a replica whose write-ahead log was deleted",
        "dbaccessor.member.replica.wal_file:WalFile.is_in_place",
        "lambda self: True",
        "tests/unit/dbaccessor/member/replica/test_wal_file.py::test_a_replaced_file_is_not_in_place",
    ),
    Change(
        "a local read can change its connection",
        "dbaccessor.client.local_reads.guard:Guard._allows",
        "lambda self, *_: True",
        f"{_UNIT}/test_replica_connection.py::test_statements_that_write_attach_or_describe_the_replica_raise",
    ),
    Change(
        "a local read runs on another build of SQLite than the leader's",
        "dbaccessor.client.local_reads.attachment:Attachment._has_leaders_build",
        "lambda self: original(self) or True",
        "tests/functional/dbaccessor/client/local_reads/test_results.py::test_another_build_of_sqlite_runs_only_the_queries_with_the_programs_functions",
    ),
    Change(
        "a local read counts the leader for an entry that it has not stored",
        "dbaccessor.dqlite.raft.read_index:Indexes.report",
        "lambda self, term: original(self, term)._replace(needed=self._sent, commit=self._sent)",
        "tests/unit/dbaccessor/client/local_reads/test_proof.py::test_with_one_member_down_a_read_shows_a_write_as_soon_as_the_leader_has_stored_it",
    ),
    Change(
        "the replica for local reads skips an entry that it does not understand",
        "dbaccessor.backup.log_transactions:_decode",
        "lambda kind, entry: _decode_frames(entry) if kind == _COMMAND and entry[:2] == b'\\1\\2' else None",
        "tests/unit/dbaccessor/member/replica/test_applier.py::test_an_entry_of_a_later_libdqlite_ends_the_replica",
    ),
)
