"""Deliberate bugs in the presence of agents, and in their spread over the controllers."""

from mutation.change import Change

_CODE = "controller.domain.presence"
_TESTS = "tests/unit/controller/domain/presence"

CHANGES = (
    Change(
        "presence calls an agent lost while it moves",
        f"{_CODE}.reporter:_GRACE_POLLS",
        "0",
        f"{_TESTS}/test_reporter.py::test_an_agent_that_moves_is_never_lost",
    ),
    Change(
        "presence trusts the report of a dead controller for ever",
        f"{_CODE}.expiry:_SILENT_POLLS",
        "10**9",
        f"{_TESTS}/test_expiry.py::test_the_agents_of_a_silent_controller_are_lost_after_30_seconds",
    ),
    Change(
        "presence counts a silent agent as connected",
        "controller.apiserver.server:_HEARD_SECONDS",
        "10**9",
        "tests/unit/controller/apiserver/test_server.py::test_a_silent_agent_is_absent_until_it_is_heard_again",
    ),
    Change(
        "presence sends agents to a dead controller",
        f"{_CODE}.balancer:Balancer._update_live_loads",
        "lambda self, heartbeats, now: {i: heartbeat.agents for i, heartbeat in heartbeats.items()}",
        f"{_TESTS}/test_balancer.py::test_no_agent_is_sent_to_a_dead_controller",
    ),
    Change(
        "presence keeps sending agents to a controller that they cannot reach",
        f"{_CODE}.balancer:_MAX_PAUSE_SECONDS",
        "5",
        f"{_TESTS}/test_balancer.py::test_moves_to_a_controller_that_agents_cannot_reach_become_rare",
    ),
)
