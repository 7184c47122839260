"""Deliberate bugs in the charm's choice of an address, and in what it publishes."""

from mutation.change import Change

CHANGES = (
    Change(
        "a public address counts as one of the cloud",
        "controller.api.scopes:scope_of",
        "lambda address: Scope.LOCAL_CLOUD",
        "tests/unit/charm/addresses/test_bind_address.py::test_scope_of_an_address_matches_juju",
    ),
    Change(
        "of two possible addresses the charm guesses one",
        "addresses.bind_address:choose",
        """
def changed(*args, **kwargs):
    choice = original(*args, **kwargs)
    return Unique(choice.candidates[0].address, choice.usable_addresses) if isinstance(choice, Ambiguous) else choice
""",
        "tests/unit/charm/addresses/test_bind_address.py::test_two_local_addresses_are_ambiguous_and_name_the_remedy",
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
        "topology:Proposal.may_render_after",
        "lambda self, committed: True",
        "tests/unit/charm/test_topology.py::test_bootstrap_controller_is_used_only_after_it_was_read_back",
    ),
    Change(
        "the charm never says that the cluster exists: it may be founded again",
        "topology:_with_cluster",
        "lambda *facts: dataclasses.replace(original(*facts), bootstrapped=False)",
        "tests/unit/charm/test_topology.py::test_the_first_db_state_of_any_unit_makes_the_cluster_bootstrapped",
    ),
    Change(
        "a kill in the middle of a write tears a file",
        "dbaccessor.support.files:replace",
        "lambda path, content, *, mode=0: bool(path.write_bytes(content))",
        "tests/unit/dbaccessor/support/test_files.py::test_file_is_replaced_by_sync_then_rename_then_directory_sync",
    ),
    Change(
        "juju status goes on to show what is not true any more",
        "dbaccessor.member.reporting.charm_hooks:CharmHooks.request_hook_if_outdated",
        "lambda self, present: None",
        "tests/unit/dbaccessor/member/reporting/test_charm_hooks.py::test_persistent_headline_is_shown_within_seconds",
    ),
    Change(
        "a controller that has lost its address tells to revive the others",
        "dbaccessor.member.proxy.listener:check_address",
        "lambda ip, port: None",
        "tests/unit/dbaccessor/member/proxy/test_listening.py"
        "::test_a_controller_whose_address_is_gone_knows_that_it_is_unreachable",
    ),
    Change(
        "after a refresh all units restart at the same time",
        "refresh.restarts:_check_earlier_units",
        "lambda view, cluster: None",
        "tests/unit/charm/refresh/test_restarts.py::test_restart_order_is_by_unit_number",
    ),
    Change(
        "a refresh goes through all units although it was to pause after the first",
        "refresh.restarts:_units_before_pause",
        "lambda view: []",
        "tests/unit/charm/refresh/test_restarts.py::test_a_refresh_pauses_after_the_first_unit_or_after_each",
    ),
    Change(
        "controllerd accepts a configuration of an earlier generation",
        "dbaccessor.conf:successor_problem",
        "lambda old, new: None",
        "tests/unit/dbaccessor/test_conf.py::test_successor_must_not_lower_or_reuse_a_generation",
    ),
)
