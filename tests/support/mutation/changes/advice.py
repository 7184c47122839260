"""Deliberate bugs in what a status advises."""

from mutation.change import Change

CHANGES = (
    Change(
        "the advice is to restart a member right after an election",
        "dbaccessor.member.peer_watch:PeerWatch.unsettled",
        "lambda self, leader_since: original(self, 0)",
        "tests/unit/dbaccessor/member/test_peer_watch.py::test_a_peer_is_unsettled_for_some_seconds",
    ),
    Change(
        "the advice is to register on a blocked unit",
        "controller.unit.control_client:_unit_of",
        "lambda state_dir: None",
        "tests/unit/controller/hactl/test_without_controllerd.py::test_subcommand_on_a_blocked_unit_points_to_juju_status",
    ),
    Change(
        "a recovery replaces the data with another cluster's without --force",
        "dbaccessor.backup.recover.force_new_cluster:is_foreign",
        "lambda *_: False",
        "tests/functional/dbaccessor/backup/test_recover.py"
        "::test_an_old_machines_data_replaces_a_new_cluster_with_the_option_that_the_refusal_names",
    ),
    Change(
        "a new member refuses the data of a leader whose unit was removed",
        "dbaccessor.member.proxy.admission:check_departed",
        "lambda hello, own, *rest: original(hello, type(own)(accepted=True, members=own.members), *rest)",
        "tests/unit/dbaccessor/member/proxy/test_admission.py"
        "::test_node_without_a_log_admits_a_departed_peer_only_as_its_leader",
    ),
)
