"""Deliberate bugs in the bounds that keep one call from costing the quorum."""

from teeth.change import Change

CHANGES = (
    Change(
        "a slow REGEXP runs in the member's own process, without a time limit",
        "dbaccessor.frameworks.matching.worst_case:quick_length",
        "lambda pattern: 1 << 30",
        "tests/unit/dbaccessor/frameworks/test_search.py::test_a_search_ends_at_its_limit_and_the_next_one_works",
    ),
)
