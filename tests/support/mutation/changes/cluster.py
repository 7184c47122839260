"""Deliberate bugs in membership, epochs and elections."""

from mutation.change import Change

CHANGES = (
    Change(
        "a second cluster is founded beside one that answers",
        "dbaccessor.member.policy.situation:View.peers_with_data",
        "property(lambda view: [])",
        "tests/unit/dbaccessor/member/policy/test_decide.py::test_existing_cluster_is_joined_even_if_not_marked_bootstrapped",
    ),
    Change(
        "a node goes on alone though the configuration names others",
        "dbaccessor.member.policy.single_member:_check_configuration",
        "lambda *_: None",
        "tests/unit/dbaccessor/member/policy/test_decide_reconfigure.py"
        "::test_each_missing_reconfigure_condition_waits_with_its_reason",
    ),
    Change(
        "a node goes on alone though another member may live",
        "dbaccessor.member.policy.single_member:_check_members_silent",
        "lambda view, others: None",
        "tests/unit/dbaccessor/member/policy/test_decide_reconfigure.py"
        "::test_each_missing_reconfigure_condition_waits_with_its_reason",
    ),
    Change(
        "a node goes on alone with an old log",
        "dbaccessor.member.policy.single_member:_check_log_is_newest",
        "lambda conf, identity, running: None",
        "tests/unit/dbaccessor/member/policy/test_decide_reconfigure.py"
        "::test_each_missing_reconfigure_condition_waits_with_its_reason",
    ),
    Change(
        "data that a newer epoch has replaced is used again",
        "dbaccessor.member.policy.epochs:newer_epoch",
        "lambda view, identity: None",
        "tests/unit/dbaccessor/member/policy/test_decide.py::test_newer_epoch_of_a_peer_supersedes_running_or_not",
    ),
    Change(
        "two members that were removed by force wake up together and go on with old data",
        "dbaccessor.member.policy.after_reboot:wait",
        "lambda view, identity: None",
        "tests/unit/dbaccessor/member/policy/test_after_reboot.py::test_members_of_an_ended_epoch_never_elect_a_leader",
    ),
    Change(
        "a node of another epoch is let in",
        "dbaccessor.member.proxy.admission:check_hello",
        """
def changed(hello, own, *rest):
    import msgspec

    return original(msgspec.structs.replace(hello, epoch=own.epoch), own, *rest)
""",
        "tests/unit/dbaccessor/member/proxy/test_admission.py::test_each_refusal_has_a_keyword_and_a_matching_reason",
    ),
    Change(
        "a controller may call itself another than its certificate says",
        "dbaccessor.member.proxy.admission:_find_false_claim",
        "lambda hello, peer: None",
        "tests/unit/dbaccessor/member/proxy/test_refusing.py"
        "::test_a_caller_with_the_certificate_of_another_controller_is_refused",
    ),
    Change(
        "a change of the data directory begins without its journal",
        "dbaccessor.state.store:Store.save_journal",
        "lambda self, journal: None",
        "tests/unit/dbaccessor/backup/recover/test_reconfigure.py::test_become_single_member_exceeds_db_epoch_of_the_configuration",
    ),
    Change(
        "the library drops a damaged part of the log by itself",
        "dbaccessor.dqlite.workarounds.node_handle:create",
        """
def changed(library, *rest):
    from types import SimpleNamespace

    c = SimpleNamespace(dqlite_node_create=library.c.dqlite_node_create, dqlite_node_set_auto_recovery=lambda *_: 0)
    return original(SimpleNamespace(ffi=library.ffi, c=c), *rest)
""",
        "tests/unit/dbaccessor/dqlite/test_node.py::test_a_node_is_made_without_auto_recovery",
    ),
    Change(
        "a node votes on a copy of its data, which may lack what it acknowledged",
        "dbaccessor.state.store:Store.is_copied",
        "lambda self, identity: False",
        "tests/unit/dbaccessor/state/test_store.py::test_is_copied_detects_a_copy_of_the_data_directory",
    ),
    Change(
        "a copy goes on although another member has newer data",
        "dbaccessor.member.policy.copied_data:decide",
        "lambda view, conf, identity: Reconfigure((), 'it is a copy')",
        "tests/unit/dbaccessor/member/policy/test_copied_data.py::test_no_combination_of_copies_loses_an_acknowledged_entry",
    ),
    Change(
        "the entries after a deleted segment get the numbers of the deleted ones",
        "dbaccessor.dqlite.raft.salvage:missing",
        "lambda closed_until, before: ''",
        "tests/unit/dbaccessor/dqlite/raft/test_salvage.py::test_cut_keeps_every_readable_entry_of_a_damaged_log",
    ),
    Change(
        "a node is started on files on which the library aborts",
        "dbaccessor.dqlite.raft.disk_log:metadata_damage",
        "lambda directory: ''",
        "tests/unit/dbaccessor/dqlite/raft/test_salvage.py::test_hazard_names_damage_that_libdqlite_crashes_on_or_ignores",
    ),
    Change(
        "a node that has lost the file with its vote votes twice in one term",
        "dbaccessor.dqlite.raft.disk_log:keep_one_vote",
        "lambda directory, dqlite_id: None",
        "tests/unit/dbaccessor/dqlite/raft/test_raft_vote.py::test_node_that_may_have_lost_its_vote_votes_for_itself",
    ),
    Change(
        "a member returns with rows that no other has, after the others were set back",
        "dbaccessor.dqlite.raft.log_comparison:find",
        "lambda *place: (found := original(*place)) and Entry(found.index, found.term, found.begin, 0)",
        "tests/unit/dbaccessor/dqlite/raft/test_log_comparison.py"
        "::test_committed_entries_that_the_leader_lacks_are_a_contradiction",
    ),
    Change(
        "a member gives up its data on the word of a leader that was replaced",
        "dbaccessor.member.commit_barrier:require",
        """
async def changed(connector, leader, limit_seconds):
    return None
""",
        "tests/functional/dbaccessor/member/test_commit_barrier.py::test_leader_proof_needs_a_leader_with_a_quorum",
    ),
    Change(
        "a salvage stops at the first damage, though a snapshot covers it",
        "dbaccessor.dqlite.raft.salvage:choose",
        "lambda snapshots, *segments: original([], *segments)",
        "tests/unit/dbaccessor/dqlite/raft/test_salvage.py::test_cut_keeps_every_readable_entry_of_a_damaged_log",
    ),
    Change(
        "a member puts data aside that no leader has vouched for",
        "dbaccessor.member.policy.decide:_put_aside_if_leader_exists",
        "lambda view, reason, identity: PutAside(reason)",
        "tests/unit/dbaccessor/member/policy/test_decide.py::test_needed_data_or_id_is_given_up_only_with_a_leader",
    ),
    Change(
        "a dead voter loses its vote before it is replaced",
        "dbaccessor.dqlite.roles.changes:_drop_surplus",
        "lambda holders, wanted, *rest: original(holders, wanted - bool(_with_health(holders, Health.FAILED)), *rest)",
        "tests/unit/dbaccessor/dqlite/roles/test_changes.py"
        "::test_changes_keep_the_quorum_and_promote_only_healthy_standbys",
    ),
    Change(
        "a voter that was down for long goes on alone with its old log",
        "dbaccessor.member.reporting.charm_hooks:db_state",
        "lambda identity, members, before, left_behind=(): original(identity, members, before)",
        "tests/unit/dbaccessor/member/reporting/test_charm_hooks.py::test_db_state_omits_a_voter_that_the_leader_has_left_behind",
    ),
    Change(
        "a member counts as sound because it answers, though it stores nothing",
        "dbaccessor.dqlite.roles.health:HealthWatch.judge",
        "lambda self, s, now: original(self, Survey(s.leader_id, s.members, s.reports, None, s.timing), now)",
        "tests/unit/dbaccessor/dqlite/roles/test_health.py"
        "::test_member_that_answers_but_acknowledges_nothing_is_lagging",
    ),
    Change(
        "a cluster beside a rival epoch calls itself healthy",
        "dbaccessor.member.policy.epochs:rival_of",
        "lambda one, other: False",
        "tests/unit/dbaccessor/member/reporting/test_status_document.py::test_cluster_with_a_rival_epoch_is_not_healthy",
    ),
    Change(
        "a removal may cost the cluster its quorum",
        "dbaccessor.member.leader.membership:removal_problem",
        "lambda members, leaving, alive: None",
        "tests/unit/dbaccessor/member/leader/test_membership.py"
        "::test_removal_problem_refuses_exactly_the_removals_that_lose_quorum",
    ),
    Change(
        "a controller that leaves does not tell the others",
        "dbaccessor.member.commands:request_removal",
        """
async def changed(*_):
    return Outcome(True, "removed")
""",
        "tests/unit/dbaccessor/member/test_handover.py::test_request_removal_retries_until_a_leader_removes_the_node",
    ),
    Change(
        "a leader that stops does not wait for the open transaction",
        "dbaccessor.member.proxy.drain:wait_until_idle",
        "lambda clients, show: asyncio.sleep(0)",
        "tests/unit/dbaccessor/member/proxy/test_drain.py::test_drain_waits_for_the_open_transaction_and_holds_the_next",
    ),
    Change(
        "a stopped program counts as busy, and keeps the write lock",
        "dbaccessor.network.processes:is_running",
        "lambda process: True",
        "tests/unit/dbaccessor/network/test_processes.py::test_process_runs_unless_it_is_stopped_or_dead",
    ),
    Change(
        "a damaged database of a backup is restored",
        "dbaccessor.backup.archive:check_database",
        "lambda name, path: None",
        "tests/unit/dbaccessor/backup/test_archive.py::test_a_database_that_sqlite_finds_damaged_is_named",
    ),
)
