"""Computes an upper bound on the steps of a regular expression search that tries every alternative."""

from __future__ import annotations

import bisect
import math
import re
from typing import Any, Final, NamedTuple

# This many steps take a few milliseconds at most. Several queries may hold the GIL that long in turn.
MAX_STEPS: Final = 3e5
# `re` saves the positions of all groups before it tries an alternative. This many cost as much as one more step.
_GROUPS_PER_STEP: Final = 8
# The text lengths to consider. Each is about 20% greater than the previous one.
_LENGTHS: Final = sorted({int(1.2**power) for power in range(76)})


class _Cost(NamedTuple):
    """A part of a pattern matches at one position in at most `ways` ways. Finding all of them takes `steps`."""

    ways: float
    steps: float


_UNBOUNDED: Final = _Cost(math.inf, math.inf)


def quick_length(pattern: str | bytes) -> int:
    """Return a text length up to which searching for this valid pattern is guaranteed to be quick, or -1."""
    try:
        tree = vars(re)["_parser"].parse(pattern)
        quick_count = bisect.bisect_left(_LENGTHS, MAX_STEPS, key=lambda length: _search_steps(tree, length))
    except (LookupError, AttributeError, RecursionError):  # The parser is private, so another Python may lack it.
        return -1
    return _LENGTHS[quick_count - 1] if quick_count else -1


def _search_steps(tree: Any, length: int) -> float:
    steps = _sequence_cost(tree, length).steps * (1 + int(tree.state.groups) // _GROUPS_PER_STEP)
    is_anchored = len(tree) and str(tree[0][1]).startswith("AT_BEGINNING") and not tree.state.flags & re.MULTILINE
    return steps + length if is_anchored else steps * (length + 1)


def _sequence_cost(parts: Any, length: int) -> _Cost:
    ways = 1.0
    steps = 1.0
    for kind, argument in parts:
        cost = _part_cost(str(kind), argument, length)
        steps += ways * cost.steps
        ways *= cost.ways
    return _Cost(ways, steps)


def _part_cost(kind: str, argument: Any, length: int) -> _Cost:
    match kind, argument:
        case "LITERAL" | "NOT_LITERAL" | "ANY" | "AT", _:
            return _Cost(1, 1)
        case "IN", [*members]:
            return _Cost(1, 1 + len(members))
        case ("SUBPATTERN" | "ASSERT" | "ASSERT_NOT", (*_, body)):
            return _sequence_cost(body, length)
        case "BRANCH", (_, branches):
            costs = [_sequence_cost(branch, length) for branch in branches]
            return _Cost(sum(cost.ways for cost in costs), sum(cost.steps for cost in costs))
        case "MAX_REPEAT" | "MIN_REPEAT", (fewest, most, body):
            # After the required iterations, one that consumes no characters ends the repetition.
            return _repetition_cost(_sequence_cost(body, length), fewest, min(most, fewest + length + 1))
        case _:
            return _UNBOUNDED


def _repetition_cost(body: _Cost, fewest: int, most: int) -> _Cost:
    if body.ways == 1:
        return _Cost(most - fewest + 1, (most + 1) * body.steps)
    if (most + 1) * math.log(body.ways) > 2 * math.log(MAX_STEPS):
        return _UNBOUNDED
    paths = [body.ways**rounds for rounds in range(most + 1)]
    return _Cost(sum(paths[fewest:]), 1 + sum(paths[:-1]) * body.steps)
