"""Deliberate bugs in the bounds that keep one call from costing the quorum."""

from mutation.change import Change

_CLIENTS = "tests/functional/dbaccessor/dqlite/test_client_connections.py"
_SITE = "tests/functional/controller/test_django_site.py"

CHANGES = (
    Change(
        "a slow REGEXP runs in the member's own process, without a time limit",
        "dbaccessor.frameworks.matching.worst_case:quick_length",
        "lambda pattern: 1 << 30",
        "tests/unit/dbaccessor/frameworks/matching/test_search.py::test_search_stops_at_its_time_limit_and_the_next_one_works",
    ),
    Change(
        "an application's large values fill a controller's memory through a SQL function in Python",
        "dbaccessor.dqlite.udf_limits:CallLimits.require",
        "lambda self, size_bytes: None",
        f"{_SITE}::test_a_function_refuses_a_value_above_the_limit",
    ),
    Change(
        "one value of 1 GB fills the leader's memory",
        "dbaccessor.dqlite.workarounds.size_limits:for_value",
        "lambda database_bytes: MAX_VALUE_BYTES",
        f"{_CLIENTS}::test_the_default_length_covers_every_stored_value_and_no_more",
    ),
    Change(
        "the watchdog leaves a member frozen behind the GIL",
        "dbaccessor.support.exits:limit_cpu_time",
        "lambda seconds: None",
        "tests/functional/dbaccessor/standalone/test_watchdog.py::test_call_that_holds_the_gil_makes_the_member_exit",
    ),
    Change(
        "the watchdog leaves a member frozen in libdqlite's loop",
        "dbaccessor.member.watchdog:_ask",
        "lambda node: asyncio.sleep(0)",
        "tests/functional/dbaccessor/standalone/test_watchdog.py::test_stuck_libdqlite_loop_makes_the_member_exit",
    ),
)
