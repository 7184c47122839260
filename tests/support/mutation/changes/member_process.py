"""The process that `dbaccessor.connect` starts."""

from __future__ import annotations

from mutation.change import Change

_TESTS = "tests/functional/dbaccessor/standalone/test_process.py::"

CHANGES = (
    Change(
        "root leaves files in the service's directory that keep the service from starting",
        "dbaccessor.standalone.process.owner:become",
        "lambda *_: None",
        _TESTS + "test_a_user_without_root_runs_a_member_before_and_after_root_has_used_its_directory",
    ),
    Change(
        "a member runs on with arguments that no program has any more",
        "dbaccessor.standalone.messages:Hello.asks_the_same",
        "lambda *_: True",
        _TESTS + "test_new_arguments_apply_when_the_last_program_with_the_old_ones_has_gone",
    ),
    Change(
        "a program's exit does not wait for its member's handover",
        "dbaccessor.standalone.program.shutdown_policy:afterwards",
        "lambda: 'linger'",
        _TESTS + "test_the_program_and_its_member_share_nothing",
    ),
    Change(
        "a stalled log reader prevents a failover",
        "dbaccessor.support.log_stream:start",
        "lambda formatter: logging.StreamHandler()",
        "tests/functional/dbaccessor/standalone/test_host_trouble.py::test_failover_succeeds_while_the_log_reader_is_stalled",
    ),
    Change(
        "a member replaces the link to its data, and fills the wrong disk",
        "dbaccessor.state.store:Store.require_replaceable_data",
        "lambda self: None",
        "tests/unit/dbaccessor/state/test_store.py::test_linked_data_directory_is_not_replaced_but_one_in_a_linked_state_directory_is",
    ),
    Change(
        "a returning member discards a few commits that a rolled-back majority lacks",
        "dbaccessor.dqlite.raft.log_comparison:contradiction",
        "lambda directory, name, ask, *_: original(directory, name, ask)",
        "tests/unit/dbaccessor/dqlite/raft/test_log_comparison.py"
        "::test_leader_must_not_replace_an_entry_up_to_the_commit_index",
    ),
    Change(
        "a rolled-back majority overwrites the commits of a member that started before the election",
        "dbaccessor.dqlite.raft.following:Following._check_committed",
        "lambda *_: None",
        "tests/unit/dbaccessor/state/test_commit_record.py::test_leader_may_only_overwrite_entries_after_the_record",
    ),
    Change(
        "a late member accepts the snapshot of a rolled-back majority",
        "dbaccessor.dqlite.raft.restarts:have_replaced",
        "lambda *_: False",
        "tests/unit/dbaccessor/dqlite/raft/test_log_comparison.py"
        "::test_restarts_decide_once_the_leader_has_compacted_its_log",
    ),
    Change(
        "the cluster is healthy although acknowledged writes exist only in aside/",
        "dbaccessor.member.reporting.status_document:_add_lost_writes",
        "lambda verdict, *_: verdict",
        "tests/unit/dbaccessor/member/reporting/test_status_document.py"
        "::test_cluster_is_degraded_while_acknowledged_writes_are_only_in_aside",
    ),
    Change(
        "a member starts with a secret that every user can read",
        "dbaccessor.authority:_is_open_to_all_users",
        "lambda _: False",
        "tests/unit/dbaccessor/test_authority.py::test_authority_that_every_user_can_access_is_refused",
    ),
)
