"""Natural sort order for controllers and units."""

import random

import pytest

from dbaccessor.support import natural_order


@pytest.mark.parametrize(
    "ordered",
    [
        ["0", "1", "2", "10", "11", "100"],
        ["controller/2", "controller/10", "other/1"],
        ["controller-2-900", "controller-2-1000", "controller-10-3"],
        ["", "7", "seven", "seven 7"],
    ],
)
def test_numbers_in_names_are_sorted_as_numbers(ordered: list[str]):
    assert natural_order.sort(random.Random(1).sample(ordered, len(ordered))) == ordered
