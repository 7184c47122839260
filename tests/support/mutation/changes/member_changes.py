"""Deliberate bugs in the changes of members and roles."""

from mutation.change import Change

_TESTS = "tests/functional/dbaccessor/member/test_change_gate.py"

CHANGES = (
    Change(
        "a new leader changes the members before it has committed an entry of its term",
        "dbaccessor.member.leader.change_gate:ChangeGate._await_commit_in_term",
        "lambda self: asyncio.sleep(0)",
        f"{_TESTS}::test_new_leader_changes_nothing_before_it_has_committed_an_entry",
    ),
    Change(
        "a leader wins another term between its commit and its change of members",
        "dbaccessor.member.proxy.advertisement:Advertisement._sent",
        "lambda self, terms, message: None if message.kind == REQUEST_VOTE else original(self, terms, message)",
        f"{_TESTS}::test_leader_cannot_win_another_term_between_its_commit_and_its_change",
    ),
    Change(
        "a change of members counts as over when its caller gives up",
        "dbaccessor.member.leader.change_gate:ChangeGate.is_changing",
        "lambda self: self._proving",
        f"{_TESTS}::test_waiting_promotion_outlasts_its_caller_but_not_its_term",
    ),
)
