"""The known-bad changes: what each of them breaks, where, and the test that has to notice.

A change replaces one function, method or constant. `instead` is a Python expression, or, where that is too short, lines
that define `changed`; `original` is what stood there before. All names of the module can be used.

Choose a test of the rule itself in tests/unit: it is fast, and it keeps its name longest.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Change:
    breaks: str
    where: str
    instead: str
    test: str


BIND_ADDRESS = (
    Change(
        "a public address counts as one of the cloud",
        "controller.api.scopes:scope_of",
        "lambda address: Scope.LOCAL_CLOUD",
        "tests/unit/charm/test_bindaddress.py::test_scope_of_an_address_matches_juju",
    ),
    Change(
        "of two possible addresses the charm guesses one",
        "addresses.bindaddress:choose",
        """
def changed(candidates):
    choice = original(candidates)
    return Unique(choice.candidates[0].address, choice.present) if isinstance(choice, Ambiguous) else choice
""",
        "tests/unit/charm/test_bindaddress.py::test_two_local_addresses_are_ambiguous_and_name_the_remedy",
    ),
    Change(
        "a dying unit loses its address while its node still votes",
        "topology:_with_members",
        "lambda view, *rest: original(dataclasses.replace(view, goal=Goal(view.goal.alive)), *rest)",
        "tests/unit/charm/test_topology.py::test_dying_unit_stays_in_the_map_and_blocks_no_join",
    ),
    Change(
        "a unit without an address is not named as unresolved",
        "topology:_with_members",
        "lambda *facts: dataclasses.replace(original(*facts), unresolved=())",
        "tests/unit/charm/test_topology.py::test_a_peer_without_both_keys_is_unresolved_never_half_present",
    ),
    Change(
        "the charm acts on a founder whose name was never committed",
        "topology:Proposal.acts_on",
        "lambda self, committed: True",
        "tests/unit/charm/test_topology.py::test_a_founder_is_acted_on_only_when_it_was_read_back",
    ),
    Change(
        "the charm never says that the cluster exists: it may be founded again",
        "topology:_with_cluster",
        "lambda *facts: dataclasses.replace(original(*facts), bootstrapped=False)",
        "tests/unit/charm/test_topology.py::test_the_first_db_state_of_any_unit_makes_the_cluster_bootstrapped",
    ),
    Change(
        "a kill in the middle of a write tears a file",
        "dbaccessor.files:replace",
        "lambda path, content, *, mode=0: bool(path.write_bytes(content))",
        "tests/unit/dbaccessor/test_files.py::test_a_file_is_replaced_by_sync_then_rename_then_sync_of_the_folder",
    ),
    Change(
        "juju status goes on to show what is not true any more",
        "dbaccessor.member.reporting.charmhooks:CharmHooks.compare",
        "lambda self, present: None",
        "tests/unit/dbaccessor/member/test_charmhooks.py::test_a_headline_that_lasts_is_shown_within_seconds",
    ),
    Change(
        "a controller that has lost its address tells to revive the others",
        "dbaccessor.network.listener:check_address",
        "lambda ip, port: None",
        "tests/unit/dbaccessor/network/test_presence.py"
        "::test_a_controller_whose_address_is_gone_knows_that_it_is_unreachable",
    ),
    Change(
        "after a refresh all units restart at the same time",
        "refresh.restarts:_before",
        "lambda view, cluster: None",
        "tests/unit/charm/test_restarts.py::test_restart_order_is_by_unit_number",
    ),
    Change(
        "a refresh goes through all units although it was to pause after the first",
        "refresh.restarts:_units_before_pause",
        "lambda view: []",
        "tests/unit/charm/test_restarts.py::test_a_refresh_pauses_after_the_first_unit_or_after_each",
    ),
    Change(
        "controllerd accepts a configuration of an earlier generation",
        "dbaccessor.conf:successor_problem",
        "lambda old, new: None",
        "tests/unit/dbaccessor/test_conf.py::test_successor_must_not_lower_or_reuse_a_generation",
    ),
)

CLUSTER = (
    Change(
        "a second cluster is founded beside one that answers",
        "dbaccessor.policy.situation:View.holders",
        "property(lambda view: [])",
        "tests/unit/dbaccessor/policy/test_decide.py::test_existing_cluster_is_joined_even_if_not_marked_bootstrapped",
    ),
    Change(
        "a node goes on alone though the configuration names others",
        "dbaccessor.policy.goingalone:_configuration_names_others",
        "lambda view, conf: None",
        "tests/unit/dbaccessor/policy/test_decide_reconfigure.py"
        "::test_each_missing_reconfigure_condition_waits_with_its_reason",
    ),
    Change(
        "a node goes on alone though another member may live",
        "dbaccessor.policy.goingalone:_members_not_silent",
        "lambda view, others: None",
        "tests/unit/dbaccessor/policy/test_decide_reconfigure.py"
        "::test_each_missing_reconfigure_condition_waits_with_its_reason",
    ),
    Change(
        "a node goes on alone with an old log",
        "dbaccessor.policy.goingalone:_log_may_be_old",
        "lambda conf, identity, running: None",
        "tests/unit/dbaccessor/policy/test_decide_reconfigure.py"
        "::test_each_missing_reconfigure_condition_waits_with_its_reason",
    ),
    Change(
        "data that a newer epoch has replaced is used again",
        "dbaccessor.policy.epochs:newer_epoch",
        "lambda view, identity: None",
        "tests/unit/dbaccessor/policy/test_decide.py::test_newer_epoch_of_a_peer_supersedes_running_or_not",
    ),
    Change(
        "two members that were removed by force wake up together and go on with old data",
        "dbaccessor.policy.afterreboot:wait",
        "lambda view, identity: None",
        "tests/unit/dbaccessor/policy/test_afterreboot.py::test_members_of_an_ended_epoch_never_elect_a_leader",
    ),
    Change(
        "a node of another epoch is let in",
        "dbaccessor.network.admission:refusal",
        """
def changed(hello, own, *rest):
    import msgspec

    return original(msgspec.structs.replace(hello, epoch=own.epoch), own, *rest)
""",
        "tests/unit/dbaccessor/network/test_admission.py::test_each_refusal_has_a_keyword_and_a_matching_reason",
    ),
    Change(
        "a controller may call itself another than its certificate says",
        "dbaccessor.network.admission:_false_claim",
        "lambda hello, peer: None",
        "tests/unit/dbaccessor/network/proxy/test_refusing.py"
        "::test_a_caller_with_the_certificate_of_another_controller_is_refused",
    ),
    Change(
        "a change of the data directory begins without its journal",
        "dbaccessor.state.store:Store.save_journal",
        "lambda self, journal: None",
        "tests/unit/dbaccessor/recover/test_reconfigure.py::test_go_on_alone_exceeds_db_epoch_of_the_configuration",
    ),
    Change(
        "the library drops a damaged part of the log by itself",
        "dbaccessor.dqlite.workarounds.nodehandle:create",
        """
def changed(library, *rest):
    from types import SimpleNamespace

    return original(SimpleNamespace(ffi=library.ffi, c=library.c, has=lambda symbol: False), *rest)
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
        "dbaccessor.policy.copieddata:decide",
        "lambda view, conf, identity: Reconfigure((), 'it is a copy')",
        "tests/unit/dbaccessor/policy/test_copieddata.py::test_no_combination_of_copies_loses_an_acknowledged_entry",
    ),
    Change(
        "the entries after a deleted segment get the numbers of the deleted ones",
        "dbaccessor.dqlite.raft.salvage:missing",
        "lambda closed_until, before: ''",
        "tests/unit/dbaccessor/dqlite/test_salvage.py::test_cut_keeps_every_readable_entry_of_a_damaged_log",
    ),
    Change(
        "a node is started on files on which the library aborts",
        "dbaccessor.dqlite.raft.disklog:metadata_damage",
        "lambda directory: ''",
        "tests/unit/dbaccessor/dqlite/test_salvage.py::test_hazard_names_damage_that_libdqlite_crashes_on_or_ignores",
    ),
    Change(
        "a node that has lost the file with its vote votes twice in one term",
        "dbaccessor.dqlite.raft.disklog:keep_one_vote",
        "lambda directory, dqlite_id: None",
        "tests/unit/dbaccessor/dqlite/test_raftvote.py::test_node_that_may_have_lost_its_vote_votes_for_itself",
    ),
    Change(
        "a leader that hands over votes twice in one term",
        "dbaccessor.dqlite.workarounds.raftaliases:Aliases.rewrite",
        "lambda self, data: data",
        "tests/unit/dbaccessor/dqlite/test_election_model.py::test_no_term_has_two_leaders",
    ),
    Change(
        "a member returns with rows that no other has, after the others were set back",
        "dbaccessor.dqlite.raft.logcomparison:find",
        "lambda *place: (found := original(*place)) and Entry(found.index, found.term, found.begin, 0)",
        "tests/unit/dbaccessor/dqlite/test_logcomparison.py"
        "::test_committed_entries_that_the_leader_lacks_are_a_contradiction",
    ),
    Change(
        "a member gives up its data on the word of a leader that was replaced",
        "dbaccessor.member.leaderproof:require",
        """
async def changed(connector, leader, limit_seconds):
    return None
""",
        "tests/functional/dqlite/test_leaderproof.py::test_leader_proof_needs_a_leader_with_a_quorum",
    ),
    Change(
        "a salvage stops at the first damage, though a snapshot covers it",
        "dbaccessor.dqlite.raft.salvage:choose",
        "lambda snapshots, *segments: original([], *segments)",
        "tests/unit/dbaccessor/dqlite/test_salvage.py::test_cut_keeps_every_readable_entry_of_a_damaged_log",
    ),
    Change(
        "a member puts data aside that no leader has vouched for",
        "dbaccessor.policy.decide:_put_aside_once_led",
        "lambda view, reason, identity: PutAside(reason)",
        "tests/unit/dbaccessor/policy/test_decide.py::test_needed_data_or_id_is_given_up_only_with_a_leader",
    ),
    Change(
        "a dead voter loses its vote before it is replaced",
        "dbaccessor.dqlite.roles.changes:_drop_surplus",
        "lambda holders, wanted, *rest: original(holders, wanted - bool(_with_health(holders, Health.FAILED)), *rest)",
        "tests/unit/dbaccessor/dqlite/roles/test_changes.py"
        "::test_changes_keep_the_quorum_and_promote_only_sound_standbys",
    ),
    Change(
        "a voter that was down for long goes on alone with its old log",
        "dbaccessor.member.reporting.charmhooks:db_state",
        "lambda identity, members, before, left_behind=(): original(identity, members, before)",
        "tests/unit/dbaccessor/member/test_charmhooks.py::test_db_state_omits_a_voter_that_the_leader_has_left_behind",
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
        "dbaccessor.policy.epochs:rival_of",
        "lambda one, other: False",
        "tests/unit/dbaccessor/member/test_statusdocument.py::test_a_cluster_beside_a_rival_epoch_is_not_healthy",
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
        "a damaged database of a backup is restored",
        "dbaccessor.backup.archive:check_database",
        "lambda name, path: None",
        "tests/unit/dbaccessor/backup/test_archive.py::test_a_database_that_sqlite_finds_damaged_is_named",
    ),
)

DATABASE = (
    Change(
        "a scheduled backup deletes those that an operator has made",
        "backup.names:expired",
        "lambda files, cluster_uuid, keep: sorted(files)[:-keep]",
        "tests/unit/charm/test_backups.py::test_only_the_oldest_scheduled_backups_of_the_same_cluster_expire",
    ),
    Change(
        "a read is believed though no other voter confirms it",
        "dbaccessor.database.confirm:Confirmer.confirm",
        """
async def changed(self, connection, members=None, *, deadline):
    return None
""",
        "tests/unit/dbaccessor/database/test_confirm.py::test_read_needs_confirmation_by_half_of_the_other_voters",
    ),
    Change(
        "a read is believed though the voters asked beside it say nothing",
        "dbaccessor.database.confirm:Confirmer.is_confirmed",
        """
async def changed(self, round_, connection, members):
    return True
""",
        "tests/unit/dbaccessor/database/test_confirm_beside.py::test_term_report_for_an_earlier_read_never_counts",
    ),
    Change(
        "a blocking read is believed though the voters say nothing",
        "dbaccessor.blocking.voters:Poll.confirmed_by",
        "lambda self: original(self) | {voter.name for voter in self._voters}",
        "tests/unit/dbaccessor/blocking/test_voters.py::test_late_answer_does_not_confirm_the_next_read",
    ),
    Change(
        "after SQLite has rolled back, the next statements commit one by one",
        "dbaccessor.blocking.link:Link.is_in_transaction",
        "lambda self, deadline: True",
        "tests/functional/dbapi/test_connection.py::test_after_sqlite_has_rolled_back_nothing_runs_until_rollback",
    ),
    Change(
        "a member that has lost its disk founds a second cluster while the others are down",
        "dbaccessor.embedded.founding:_ask",
        """
async def changed(dialer, member, address):
    answer = await original(dialer, member, address)
    return Answer(accepted=True) if isinstance(answer, str) else answer
""",
        "tests/functional/dbapi/test_members.py::test_founding_needs_all_members_and_a_lost_disk_founds_nothing",
    ),
    Change(
        "a COMMIT in doubt is sent again: a row may be written twice",
        "dbaccessor.database.retry:until_done",
        "lambda attempt, deadline, given_up: run_idempotent(attempt, deadline)",
        "tests/unit/dbaccessor/database/test_database.py::test_commit_in_doubt_raises_indefinite_without_a_retry",
    ),
    Change(
        "a retry says that nothing was done, though the attempt before it may have been committed",
        "dbaccessor.database.retry:Doubt.__exit__",
        "lambda self, *ending: None",
        "tests/unit/dbaccessor/database/test_retry.py::test_not_ready_after_indefinite_raises_indefinite",
    ),
    Change(
        "a forked child keeps the node's locks and port, so that the member cannot start again",
        "dbaccessor.member.forks:_belongs",
        "lambda entry, paths, port: False",
        "tests/functional/dbaccessor/test_accessor.py::test_a_member_starts_again_while_a_child_that_it_forked_lives",
    ),
    Change(
        "a frozen client keeps the write lock that others wait for",
        "dbaccessor.network.revocation:Admitted._end_frozen_writers",
        "lambda self, limit_seconds: None",
        "tests/unit/dbaccessor/network/proxy/test_forwarding.py"
        "::test_silent_holder_of_the_write_lock_is_disconnected_for_a_waiter",
    ),
    Change(
        "a commit after a large partial rollback is acknowledged and lost",
        "dbaccessor.dqlite.workarounds.sqlitehooks:_PRAGMAS",
        'original.replace(b"cache_spill = OFF", b"cache_spill = ON")',
        "tests/functional/dqlite/test_sqlitehooks.py::test_a_commit_after_a_large_partial_rollback_is_in_the_log",
    ),
    Change(
        "a transaction that cannot be replicated is written into the log",
        "dbaccessor.dqlite.workarounds.sqlitehooks:Hooks._is_too_large",
        "lambda self, db: False",
        "tests/functional/dqlite/test_sqlitehooks.py"
        "::test_a_transaction_that_is_too_large_is_refused_and_never_reaches_the_log",
    ),
    Change(
        "SQLite's automatic checkpoint copies a transaction into the database before it is replicated",
        "dbaccessor.dqlite.workarounds.sqlitehooks:Hooks._before_commit",
        "lambda self, db: self._is_too_large(db)",
        "tests/functional/dbaccessor/test_deposed_leader.py"
        "::test_deposed_leader_has_no_uncommitted_rows_after_reelection",
    ),
    Change(
        "queries that their callers have given up run on, until the node has no thread left",
        "dbaccessor.dqlite.connection:Connection.allow_interrupts",
        """
async def changed(self, *, deadline_seconds=None):
    return None
""",
        "tests/functional/dbaccessor/test_sql.py::test_node_interrupts_queries_abandoned_by_a_remote_client",
    ),
    Change(
        "a statement that kills nodes is let through",
        "dbaccessor.dqlite.statements:_read_known",
        'lambda sql: original(re.sub("(?i)returning.*", "", sql))',
        "tests/unit/dbaccessor/dqlite/test_statements.py::test_write_with_returning_never_passes_as_a_plain_write",
    ),
)

RESPONSIBILITY = (
    Change(
        "a claim takes a lease whatever its row says by then",
        "controller.leases.store:MOVES",
        'Batch(original.write.replace(" WHERE ", " WHERE 1 OR "), original.ask, original.key_width, original.rising)',
        "tests/unit/controller/leases/test_store.py::test_the_real_statements_keep_the_contract",
    ),
    Change(
        "a lease is taken before its duration has passed",
        "controller.leases.sightings:Sightings.free_at",
        "lambda self, key: self.unchanged_since(key) or 0.0",
        "tests/unit/controller/leases/test_sightings.py::test_unchanged_row_is_free_after_its_duration",
    ),
    Change(
        "a heartbeat that is answered late extends a lease that is over",
        "controller.leases.keeper:Keeper.end_if_over",
        "lambda self, held: False",
        "tests/unit/controller/leases/test_manager.py::test_heartbeat_answer_read_after_a_pause_does_not_renew",
    ),
    Change(
        "a holder works until the very moment at which another may begin",
        "controller.leases.timing:Timing.margin_seconds",
        "staticmethod(lambda duration_seconds: 0.0)",
        "tests/unit/controller/leases/test_timing.py::test_up_to_the_default_latency_a_lease_lasts_five_seconds",
    ),
    Change(
        "a controller that stops keeps its leases",
        "controller.leases.keeper:Keeper.leave_all",
        """
async def changed(self, why, seconds):
    return None
""",
        "tests/unit/controller/leases/test_manager_release.py::test_a_clean_stop_gives_the_lease_up_at_once",
    ),
    Change(
        "a former holder can still write: no fence in its transaction",
        "controller.leases.fence:FencedDatabase._check_fence",
        """
async def changed(self, tx):
    return None
""",
        "tests/unit/controller/leases/test_fence.py::test_former_holder_is_fenced_from_reads_and_writes",
    ),
)

API_ADDRESSES = (
    Change(
        "juju-mgmt-space takes addresses from clients too",
        "controller.addresses.selection:select",
        """
def changed(*facts):
    found = original(*facts)
    return Selection(found.agents, found.agents, found.fallbacks)
""",
        "tests/unit/controller/addresses/test_selection.py"
        "::test_the_management_space_narrows_the_agents_list_and_leaves_the_clients_alone",
    ),
    Change(
        "a client does not begin with the address that was good last",
        "controller.api.client.client:_addresses",
        "lambda endpoints: original(endpoints)[::-1]",
        "tests/unit/controller/api/test_client.py::test_last_good_address_is_always_dialled_first",
    ),
    Change(
        "all agents dial the same controller first",
        "controller.api.agent.order:for_agent",
        "lambda controllers, dice, failed=(): original(controllers, random.Random(1), failed)",
        "tests/unit/controller/api/test_order.py::test_agent_dials_spread_evenly_over_controllers",
    ),
    Change(
        "a controller with more addresses gets more agents",
        "controller.api.agent.order:for_agent",
        "lambda controllers, dice, failed=(): original([[a] for group in controllers for a in group], dice, failed)",
        "tests/unit/controller/api/test_order.py::test_agent_dials_spread_evenly_over_controllers",
    ),
    Change(
        "an empty list leaves an agent without any address",
        "controller.api.agent.agentconf:with_servers",
        'lambda conf, groups: original(conf, groups) if groups else _changed(conf, {"apiaddresses": []})',
        "tests/unit/controller/api/test_agentconf.py::test_empty_addresses_or_authorities_are_refused",
    ),
    Change(
        "an agent forgets old addresses before a new one has answered",
        "controller.api.agent.updater:Updater._prove",
        """
async def changed(self, wanted, conf):
    return None
""",
        "tests/unit/controller/api/test_updater.py::test_old_addresses_go_only_after_a_new_one_has_answered",
    ),
    Change(
        "an agent goes back to a controller that was left behind",
        "controller.api.epoch:why_refused",
        'lambda known, offered: ""',
        "tests/unit/controller/api/test_epoch.py::test_only_a_newer_epoch_replaces_the_known_one",
    ),
    Change(
        "a client sends its password to a server with any certificate",
        "controller.api.connection:client_context",
        """
_controller = lambda websocket: "0"  # It looks at the certificate once more.

def changed(ca_cert):
    context = original(ca_cert)
    context.verify_mode = ssl.CERT_NONE
    return context
""",
        "tests/unit/controller/api/test_client.py::test_foreign_or_invalid_ca_cert_raises_untrusted",
    ),
    Change(
        "agents are shown a certificate that names no controller",
        "controller.api.certificate:ServerCertificate._choose",
        "lambda self, connection, server_name, context: original(self, connection, None, context)",
        "tests/unit/controller/api/test_certificate.py"
        "::test_server_name_selects_the_cluster_or_the_outside_certificate",
    ),
    Change(
        "a program with a certificate of the company's authority passes for a controller",
        "dbaccessor.tls.signing:_only",
        "lambda leaf: x509.NameConstraints([x509.RFC822Name(_NOWHERE)], None)",
        "tests/unit/dbaccessor/tls/test_outside.py::test_the_link_permits_no_other_names_and_no_member_of_the_cluster",
    ),
    Change(
        "any password lets a user in",
        "controller.api.passwords:matches",
        "lambda password, kept: kept is not None",
        "tests/unit/controller/api/test_passwords.py::test_hash_is_salted_and_matches_only_its_password",
    ),
    Change(
        "an open connection outlives the password that opened it",
        "controller.apiserver.session:Session.revoke",
        "lambda self: None",
        "tests/unit/controller/apiserver/test_revocation.py::test_revocation_ends_only_the_affected_connections",
    ),
    Change(
        "other controllers are not told that an agent's login was revoked",
        "controller.models.service:Models.announce_revoked_login",
        "lambda self, model: __import__('asyncio').sleep(0)",
        "tests/unit/controller/machines/test_service.py::test_a_revoked_login_is_announced_after_the_change",
    ),
    Change(
        "a flood of handshakes blocks the event loop that renews the leases",
        "controller.apiserver.server:Server._until_turn",
        "lambda self, accepted: __import__('asyncio').sleep(0, 5.0)",
        "tests/unit/controller/apiserver/test_server_hostile.py::test_concurrent_handshakes_yield_to_the_event_loop",
    ),
    Change(
        "passwords can be guessed without any limit",
        "controller.apiserver.attempts:Attempts.wait_seconds",
        "lambda self, identity, source, now: 0.0",
        "tests/unit/controller/apiserver/test_attempts.py::test_after_the_burst_there_is_one_try_for_each_interval",
    ),
    Change(
        "hactl status ends with 0 whatever is wrong",
        "controller.hactl.verbs.status:exit_code",
        "lambda status: HEALTHY",
        "tests/unit/controller/hactl/test_statusview.py::test_exit_code_follows_health",
    ),
    Change(
        "an application keeps its access after its relation is gone",
        "applications.clientrelation:_remove",
        "lambda *_: None",
        "tests/unit/charm/test_clientrelation.py"
        "::test_the_user_of_an_application_that_vanished_while_the_unit_was_down_is_removed",
    ),
)

REMOVAL = (
    Change(
        "a unit with the last copy goes although another unit stays",
        "removal.lastcopy:may_go",
        "lambda view: True",
        "tests/unit/charm/test_lastcopy.py::test_stop_fails_at_its_deadline_and_leaves_controllerd_running",
    ),
    Change(
        "a new unit waits for a leader unit that waits for it",
        "removal.earlyjoin:_has_leaving_member",
        "lambda now: False",
        "tests/unit/charm/test_earlyjoin.py::test_the_unit_gives_itself_an_address_and_a_certificate",
    ),
    Change(
        "the charm uses a storage only where Juju 3.6 mounts it",
        "storage:adopt",
        "lambda model: Path('/var/lib/juju/storage/data').exists() and original(model)",
        "tests/unit/charm/test_storage.py::test_a_new_unit_keeps_its_state_directory_in_its_storage",
    ),
)

WORKERS = (
    Change(
        "a package that has never run with a lease counts as tried",
        "controller.packages.installer:Installer._watch_plugins",
        "lambda self: asyncio.sleep(0)",
        "tests/unit/controller/packages/test_installer.py::test_a_candidate_is_installed_only_after_it_ran_with_a_lease",
    ),
    Change(
        "new workers restart a controller whose refresh is paused",
        "controller.packages.installer:Installer._restart_problem",
        "lambda self: None",
        "tests/unit/controller/packages/test_installer.py::test_no_restart_while_a_refresh_is_pending",
    ),
)

CHANGES = (*BIND_ADDRESS, *REMOVAL, *CLUSTER, *DATABASE, *RESPONSIBILITY, *API_ADDRESSES, *WORKERS)
