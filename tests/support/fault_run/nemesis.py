"""Injects a seeded sequence of possibly overlapping faults into any cluster that implements `Stage`."""

from __future__ import annotations

import contextlib
import random
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Protocol


class Stage(Protocol):
    """A cluster under test. Controllers are identified by name, and reversible faults are context managers."""

    def controllers(self) -> list[str]:
        """Return the names of the members, excluding those that are leaving."""
        ...

    def leader(self) -> str | None:
        """Return the current leader, if any member can report it."""
        ...

    def tell(self, event: str, **facts: object) -> None:
        """Write a line into the history."""
        ...

    def faults(self) -> dict[str, Callable[[random.Random, str], contextlib.AbstractContextManager[None]]]:
        """Return this stage's faults by name. Each takes (rng, victim), and lasts until its block exits."""
        ...

    def changes(self) -> dict[str, Callable[[random.Random, str], None]]:
        """Return the operator's changes by name. Each takes (rng, victim), and returns once it is done or rejected."""
        ...


class ScalableStage(Stage, Protocol):
    """A stage whose number of controllers can be set."""

    def resize(self, rng: random.Random, count: int) -> None:
        """Start adding or removing controllers to reach this size."""
        ...

    def until_whole(self, count: int) -> float:
        """Wait until this many controllers are serving in their proper roles. Return the elapsed time."""
        ...


class OperatedStage(Stage, Protocol):
    """A stage whose operator changes the members, and makes mistakes."""

    def operations(self) -> dict[str, Callable[[random.Random, str], contextlib.AbstractContextManager[None]]]:
        """Return the operations by name.

        Each takes (rng, victim), lasts until its block exits, and requires a healthy cluster.
        """
        ...

    def mend(self) -> float:
        """Wait until the cluster has fully recovered. Return the elapsed time."""
        ...


# The weight of each fault, relative to the others that the stage offers.
_WEIGHTS = {"kill": 3, "pause": 3, "restart": 2, "power cut": 1, "kill two": 1, "pause two": 1}
_CHANGE_CHANCE = 0.25
_BESIDE_CHANCE = 0.7
_TOGETHER_CHANCE = 0.35
# How long a mistake is left in place. A member waits for 2.5 s of silence before it continues alone.
_MISTAKE_SECONDS = (4.0, 7.0)


def inject_faults(stage: Stage, seed: int, seconds: float) -> None:
    """Inject faults for `seconds`. All of them have been undone when this returns."""
    rng = random.Random(seed)
    end = time.monotonic() + seconds
    with ThreadPoolExecutor(1) as operator:
        while time.monotonic() < end:
            if stage.changes() and rng.random() < _CHANGE_CHANCE:
                # Run an operator's change and a fault concurrently.
                name, victim = rng.choice(sorted(stage.changes())), choose_victim(stage, rng)
                change = operator.submit(_change, stage, name, random.Random(rng.random()), victim)
                while not change.done() and time.monotonic() < end and rng.random() < _BESIDE_CHANCE:
                    inject_one_fault(stage, rng)
                change.result()
            else:
                inject_one_fault(stage, rng)
            time.sleep(rng.uniform(0.1, 1.5))


def operate_under_faults(stage: OperatedStage, seed: int, seconds: float, names: Sequence[str] = ()) -> Counter[str]:
    """Run operations for `seconds` and count them. Each round runs each of `names` (by default, all) once.

    Operations never overlap, because losing two disks can lose writes. Faults overlap with each operation and with its
    reversal.
    """
    rng, done = random.Random(seed), Counter[str]()
    end, names = time.monotonic() + seconds, names or sorted(stage.operations())
    left: list[str] = []
    while time.monotonic() < end:
        left = left or rng.sample(names, len(names))
        name, victim = left.pop(), choose_victim(stage, rng)
        with recorded(stage, name, victim), stage.operations()[name](rng, victim):
            for _ in range(rng.randint(0, 2)):
                time.sleep(rng.uniform(0.0, 1.5))
                inject_one_fault(stage, rng)
            time.sleep(rng.uniform(*_MISTAKE_SECONDS))
        if rng.random() < 0.5:
            time.sleep(rng.uniform(0.0, 1.5))
            inject_one_fault(stage, rng)
        stage.mend()
        done[name] += 1
    return done


# 1 -> 3 -> 5 -> 3 -> 1, and the faults that are possible at each size.
SIZES = (1, 3, 5, 3, 1)
_EVERY = ("kill", "pause", "cut", "one-way cut", "power cut")
_ALONE = ("kill", "pause", "power cut")


def faults_by_size(seed: int) -> list[str]:
    """Return a seeded, distinct fault for each of SIZES. The first and last are ones that apply to a single unit."""
    rng = random.Random(seed)
    first, last = rng.sample(_ALONE, 2)
    between = [name for name in _EVERY if name not in (first, last)]
    return [first, *rng.sample(between, 3), last]


def scale_under_faults(stage: ScalableStage, seed: int) -> None:
    """Scale through SIZES with one fault at each size, during or just after the resize."""
    rng = random.Random(seed)
    for count, name in zip(SIZES, faults_by_size(seed), strict=True):
        stage.resize(rng, count)
        if rng.random() < 0.5:
            stage.until_whole(count)
        else:
            time.sleep(rng.uniform(0.0, 3.0))
        victim = choose_victim(stage, rng)
        offered = stage.faults()
        with recorded(stage, name, victim), offered.get(name, offered["kill"])(rng, victim):
            time.sleep(rng.uniform(0.5, 2.0))
        stage.until_whole(count)


def _change(stage: Stage, name: str, rng: random.Random, victim: str) -> None:
    with recorded(stage, name, victim):
        stage.changes()[name](rng, victim)


def inject_one_fault(stage: Stage, rng: random.Random) -> None:
    offered = sorted(stage.faults())
    with contextlib.ExitStack() as force:
        for _ in range(2 if rng.random() < _TOGETHER_CHANCE else 1):
            name = rng.choices(offered, [_WEIGHTS.get(n, 2) for n in offered])[0]
            victim = choose_victim(stage, rng)
            force.enter_context(recorded(stage, name, victim))
            force.enter_context(stage.faults()[name](rng, victim))
            time.sleep(rng.uniform(0.0, 0.4))
        time.sleep(rng.uniform(0.1, 2.0))


def choose_victim(stage: Stage, rng: random.Random) -> str:
    """Choose a victim. Half of the time it is the leader, whose loss has the greatest effect."""
    names = stage.controllers()
    other = rng.choice(names)
    leader = stage.leader() if rng.random() < 0.5 else None
    return leader if leader in names else other


@contextlib.contextmanager
def recorded(stage: Stage, name: str, victim: str) -> Iterator[None]:
    stage.tell("fault", name=name, victim=victim, at=time.monotonic())
    yield
    stage.tell("over", name=name, victim=victim, at=time.monotonic())
