"""The checker for multi-threaded transactions detects each kind of anomaly."""

import pytest

from fault_run import orders

FIRST = {"kind": "order", "token": "a", "ticket": 1, "began": 10, "ended": 11}
SECOND = {"kind": "order", "token": "b", "ticket": 2, "began": 12, "ended": 13}


@pytest.mark.parametrize(
    ("line", "purchase", "items", "found"),
    [
        (SECOND, [2, "b", 2], 3, []),
        ({"kind": "order in doubt", "token": "b"}, [2, "b", 2], 3, []),
        ({"kind": "order failed", "token": "b"}, [2, "b", 2], 3, ["stored despite its rollback"]),
        ({"kind": "order in doubt", "token": "b"}, [2, "b", 1], 3, ["lost update"]),
        ({"kind": "unavailable"}, [2, "a", 2], 3, ["doubled order", "lost order"]),
        (SECOND, [2, "c", 2], 3, ["lost order"]),
        (SECOND, [2, "b", 2], 2, ["torn order"]),
        ({**SECOND, "began": 1, "ended": 2}, [2, "b", 2], 3, ["out of order"]),
    ],
)
def test_a_second_order_is_judged_against_the_stored_rows(line, purchase, items, found):
    problems = orders.problems([FIRST, line], [[1, "a", 1], purchase], [[1, "a"]] * 3 + [purchase[:2]] * items)

    assert [problem.split(":")[0] for problem in problems] == found
