"""Deliberate bugs in the rules for host names, and for members that move."""

from mutation.change import Change

_WATCH = "dbaccessor.member.address_watch:AddressWatch"
_TESTS = "tests/unit/dbaccessor/member/test_address_watch.py"

CHANGES = (
    Change(
        "a follower never learns the address of a leader that controller.conf does not list",
        f"{_WATCH}.adopt_stranger",
        "lambda self, controller_id, address: None",
        f"{_TESTS}::test_running_unit_adopts_the_address_of_an_unknown_member",
    ),
    Change(
        "the silence of a member whose row was never read allows a node to continue alone",
        "dbaccessor.member.roster:Roster.unconfirmed_ids",
        "property(lambda self: set())",
        f"{_TESTS}::test_adopted_address_is_saved_and_counts_in_decisions_only_once_its_row_is_read",
    ),
    Change(
        "a forced rebuild ignores the newer log of a member that controller.conf does not list",
        "dbaccessor.member.monitor:Monitor._is_ahead",
        "lambda self, peer, running: bool(peer.leader)",
        f"{_TESTS}::test_adopted_member_with_a_newer_log_forbids_a_forced_rebuild",
    ),
    Change(
        "a member is followed to a new address while its earlier process may be in a quorum",
        "dbaccessor.member.policy.moves:_MIN_QUORUM",
        "99",
        "tests/unit/dbaccessor/member/policy/test_moves.py::test_obstacle",
    ),
    Change(
        "a member is followed to a new address while another reaches its earlier process",
        "dbaccessor.member.address_watch:_sightings",
        "lambda answers, member: ()",
        f"{_TESTS}::test_a_member_is_not_followed_while_another_reaches_its_earlier_process",
    ),
    Change(
        "a member's earlier process may still vote after a move to a new address",
        f"{_WATCH}._accept",
        "lambda self, answer: asyncio.sleep(0)",
        f"{_TESTS}::test_a_member_is_followed_and_its_earlier_process_is_barred",
    ),
    Change(
        "a copy at a new address may vote beside its original",
        f"{_WATCH}._bar_second_processes",
        "lambda self, answers, calls: original(self, answers, {})",
        f"{_TESTS}::test_a_copy_that_calls_while_the_member_answers_is_barred",
    ),
    Change(
        "a barred process at a new address gets a raft connection",
        "dbaccessor.member.proxy.admission:check_hello",
        "lambda hello, own, *more: original(hello, __import__('msgspec').structs.replace(own, barred=()), *more)",
        "tests/unit/dbaccessor/member/proxy/test_admission.py::test_each_refusal_has_a_keyword_and_a_matching_reason",
    ),
    Change(
        "a member with a new address among its members does not start a second time",
        "dbaccessor.state.member_list:decide",
        "lambda *given: replace(original(*given), kept=frozenset())",
        "tests/unit/dbaccessor/standalone/test_settings.py"
        "::test_arguments_that_were_accepted_once_are_accepted_at_every_restart",
    ),
    Change(
        "a member that `members` omits by mistake is forgotten without a leader's word",
        "dbaccessor.state.member_list:_keep_omitted",
        "lambda listed, new, given, *rest: original(listed, new, replace(given, nodeless=['127.0.0.4']), *rest)",
        "tests/unit/dbaccessor/standalone/test_settings.py"
        "::test_an_omitted_entry_stays_listed_until_a_leader_has_no_node_of_it",
    ),
    Change(
        "a program follows its member's hint into another cluster or epoch",
        "dbaccessor.client.directory_connector:DirectoryConnector._other_cluster",
        "lambda self, answer, epoch: None",
        "tests/unit/dbaccessor/client/test_own_member.py::test_hint_of_another_cluster_or_epoch_is_ignored",
    ),
    Change(
        "another cluster's member at a new address is taken for this cluster's",
        f"{_WATCH}._is_ours",
        "lambda self, answer: True",
        f"{_TESTS}::test_an_address_of_another_member_or_cluster_is_not_followed",
    ),
)
