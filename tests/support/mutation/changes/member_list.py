"""The commands that add, remove and replace members."""

from __future__ import annotations

from mutation.change import Change

_PLANNING = "tests/unit/dbaccessor/standalone/process/test_membership_plan.py::"
_MEMBER_CONF = "tests/unit/dbaccessor/standalone/process/test_member_conf.py::"
_REFUSED = _PLANNING + "test_command_that_could_cost_the_quorum_or_data_is_refused"

CHANGES = (
    Change(
        "remove-member takes the last copy of the data, or the quorum",
        "dbaccessor.standalone.process.membership_plan:_check_quorum",
        "lambda *_: None",
        _REFUSED,
    ),
    Change(
        "a command changes the members behind the back of an earlier version",
        "dbaccessor.standalone.process.membership_plan:plan",
        "lambda request, facts: original(request, Facts(**{**vars(facts), 'outdated': frozenset()}))",
        _REFUSED,
    ),
    Change(
        "a command gives a member's id to a second machine",
        "dbaccessor.standalone.process.membership_plan:_last_address",
        "lambda *_: ''",
        _REFUSED,
    ),
    Change(
        "a removal leaves a member with a short list alone in it, beside the other voters",
        "dbaccessor.standalone.process.membership_plan:whole_list",
        "lambda planned, facts: {**facts.changes.members, **planned.changes}",
        _PLANNING + "test_changes_list_every_node_at_its_current_address",
    ),
    Change(
        "a member whose controller.conf was deleted goes on without the members that commands have added",
        "dbaccessor.member.policy.single_member:_members_not_departed",
        "lambda *_: set()",
        "tests/unit/dbaccessor/member/policy/test_decide_reconfigure.py"
        "::test_standalone_member_continues_alone_only_if_all_others_have_departed",
    ),
    Change(
        "a restart with the old arguments brings a removed member back",
        "dbaccessor.state.member_list:_changes_in_force",
        "lambda given, *rest: original(replace(given, news=given.news or Changes()), *rest)",
        _MEMBER_CONF + "test_old_arguments_neither_drop_an_added_member_nor_bring_a_removed_one_back",
    ),
    Change(
        "a command in another cluster removes a member of this one",
        "dbaccessor.conf:Changes.of_cluster",
        "staticmethod(lambda own, told: original(own, [Changes(own, changes.members) for changes in told]))",
        _MEMBER_CONF + "test_latest_change_in_this_cluster_wins_in_any_order",
    ),
    Change(
        "a member that has lost its disk founds a cluster beside the members that commands have added",
        "dbaccessor.standalone.process.bootstrap:hear_cluster",
        "lambda _, on_wait: asyncio.sleep(0, on_wait(''))",
        "tests/unit/dbaccessor/standalone/process/test_bootstrap.py::test_member_without_data_only_accepts_a_cluster_that_includes_it",
    ),
    Change(
        "an empty list of members starts a cluster of one",
        "dbaccessor.standalone.settings:check_complete",
        "lambda *_: None",
        "tests/unit/dbaccessor/standalone/test_settings.py"
        "::test_empty_or_truncated_list_opens_an_existing_cluster_but_bootstraps_none",
    ),
    Change(
        "a member that bootstrapped during an outage keeps serving after its cluster has returned",
        "dbaccessor.member.policy.cluster_identity:may_be_stray",
        "lambda *_: False",
        "tests/unit/dbaccessor/member/policy/test_cluster_identity.py"
        "::test_only_a_node_that_bootstrapped_and_is_still_alone_may_be_stray",
    ),
    Change(
        "a member without a secret keeps serving after its cluster has returned",
        "dbaccessor.member.proxy.peer_news:PeerNews._record_claim",
        "lambda self, hello, identity: self._dialer.keyring and original(self, hello, identity)",
        "tests/unit/dbaccessor/member/proxy/test_peer_news.py"
        "::test_raft_call_from_another_cluster_is_a_claim_even_without_tls",
    ),
    Change(
        "a node that was stopped just after a join takes itself for the only member",
        "dbaccessor.state.store:Store.logged_roles",
        "lambda self: {}",
        "tests/unit/dbaccessor/state/test_store.py::test_members_include_those_that_only_the_log_lists",
    ),
    Change(
        "a new member with a secret and no list starts a cluster of one",
        "dbaccessor.standalone.settings:check_complete",
        "lambda settings, members: original(settings, members) if members else None",
        "tests/unit/dbaccessor/standalone/test_settings.py"
        "::test_secret_without_a_list_opens_an_existing_cluster_but_bootstraps_none",
    ),
    Change(
        "an upgrade abandons a directory that has quotes in its name",
        "dbaccessor.standalone.paths:has_member",
        "lambda *_: False",
        "tests/unit/dbaccessor/standalone/test_paths.py::test_directory_that_an_earlier_version_made_stays_in_use",
    ),
    Change(
        "root restores into files that the service cannot read",
        "dbaccessor.cli.restores:_check_user",
        "lambda *_: None",
        "tests/unit/dbaccessor/cli/test_members.py::test_root_creates_no_file_if_another_user_runs_the_service",
    ),
)
