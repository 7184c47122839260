"""Repeats a scenario once for each durable step at which a process can be killed."""

from __future__ import annotations

from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from clusters.loopback import Cluster

# These runs mostly wait, so several run concurrently, each with its own loopback addresses.
_AT_ONCE = 8
# More steps than any of the tested changes has.
_MAX_STEPS = 48


def at_steps(root: Path, run: Callable[[Cluster, int], bool], steps: Collection[int]) -> list[bool]:
    """Call run(cluster, step) concurrently for each of these steps, and return the results."""

    def one(step: int) -> bool:
        with Cluster(root / str(step), block=100 + step) as cluster:
            return run(cluster, step)

    with ThreadPoolExecutor(len(steps)) as pool:
        return list(pool.map(one, steps))


def enumerate_steps(root: Path, run: Callable[[Cluster, int], bool], at_once: int = _AT_ONCE) -> int:
    """Call run(cluster, step) for steps 1, 2, … until it returns False (no crash). Return that step."""
    for first in range(1, _MAX_STEPS, at_once):
        steps = range(first, first + at_once)
        for step, crashed in zip(steps, at_steps(root, run, steps), strict=True):
            if not crashed:
                return step
    raise AssertionError(f"still killed at step {_MAX_STEPS}")
