"""The performance targets that docs/reference/benchmark.md lists under "Results". Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from bench import busy_program
from controller.leases import timing as timings

_LEASE_SECONDS = timings.for_latency().duration_seconds
# The names under which a run reports that it has skipped these measures.
CUT_OFF = "a peer that is cut off"
GROWTH = "join, backup and restore of growing data"
# The amounts of data that are compared.
SMALL_MB, LARGE_MB = 100, 1000


@dataclass(frozen=True)
class Promise:
    """A bound on one measure or ratio, by its name in the document.

    `always`: the bound holds for every round; otherwise it holds for the median.
    `needs`: the names of what the measure depends on. If a run has skipped one of them, the promise is excused.
    """

    of: str
    direction: Literal["at least", "at most", "less than"]
    bound: float
    unit: str
    always: bool = False
    needs: tuple[str, ...] = ()

    def holds(self, value: float) -> bool:
        match self.direction:
            case "at least":
                return value >= self.bound
            case "at most":
                return value <= self.bound
            case "less than":
                return value < self.bound

    def __str__(self) -> str:
        return f"{self.direction} {self.bound:g} {self.unit}{' in every round' if self.always else ''}"


GROWTH_PROMISES = (
    *(
        Promise(
            f"{name}, {what} for each MB, at {LARGE_MB} MB / at {SMALL_MB} MB", "at most", 1.5, "times", needs=(GROWTH,)
        )
        for name in ("join", "backup", "restore")
        for what in ("time", "memory")
    ),
    *(
        Promise(f"{name}, longest pause of small writes, ms", "less than", 1000, "ms", always=True, needs=(GROWTH,))
        for name in ("join", "backup")
    ),
)
BUSY_PROMISE = Promise(busy_program.RATIO, "at most", 1.5, "times")
PROMISES = (
    Promise(
        "group commit at 64 / etcd's puts by 500 clients", "at least", 1, "times", needs=("etcd", "etcd, 500 clients")
    ),
    Promise(
        "group commit at 256 / etcd's puts by 1000 clients",
        "at least",
        2,
        "times",
        needs=("etcd", "etcd, 1000 clients"),
    ),
    # This is 0.6 ms at 3 GHz, where the work of pace.py takes 0.5 ms.
    Promise("linearizable read on the leader, p99 / a fixed piece of work", "at most", 1.2, "times"),
    Promise("single writer, under TLS / in clear", "at least", 0.75, "times"),
    Promise("failover by kill -9, longest gap between two rows, ms", "at most", 300, "ms"),
    Promise("failover by a planned stop, longest gap between two rows, ms", "less than", 100, "ms"),
    Promise("lease taken after it was given up, ms", "less than", 1000, "ms", always=True),
    *(
        Promise(
            f"lease of {_LEASE_SECONDS:g} s taken after kill -9 of {whom}, s", "at most", _LEASE_SECONDS + 1, "s", True
        )
        for whom in ("the holder", "the holder and leader")
    ),
    Promise("one frozen peer, p50 while / before", "at most", 2, "times"),
    Promise("one cut off peer, p50 while / before", "at most", 2, "times", needs=(CUT_OFF,)),
    BUSY_PROMISE,
    *GROWTH_PROMISES,
)


@dataclass(frozen=True)
class Verdict:
    """The result for one promise.

    `median_alone`: the median meets the bound, but the worst round, or the worst pair of rounds, does not. `excuse`:
    why the run skipped the measurement, or "" if it did not.
    """

    promise: Promise
    outcome: Literal["met", "not met", "not measured"]
    value: float | None = None
    median_alone: bool = False
    excuse: str = ""

    @property
    def failed(self) -> bool:
        """Whether this promise makes --check fail. A missing measurement fails unless it has an excuse."""
        return self.outcome == "not met" or (self.outcome == "not measured" and not self.excuse)

    def record(self) -> dict[str, Any]:
        return {
            "of": self.promise.of,
            "direction": self.promise.direction,
            "bound": self.promise.bound,
            "unit": self.promise.unit,
            "judged-by": "every round" if self.promise.always else "median",
            "value": self.value,
            "outcome": self.outcome,
            "by-the-median-alone": self.median_alone,
            "excuse": self.excuse,
        }


def judge(
    found: Mapping[str, Mapping[str, float]], skipped: Mapping[str, str], promises: Sequence[Promise] = PROMISES
) -> list[Verdict]:
    """Compare every promise with the spreads (numbers.spread) of measures and ratios."""
    return [_judge_promise(promise, found.get(promise.of), skipped) for promise in promises]


def _judge_promise(promise: Promise, spread: Mapping[str, float] | None, skipped: Mapping[str, str]) -> Verdict:
    if spread is None:
        return Verdict(
            promise, "not measured", excuse=next((skipped[name] for name in promise.needs if name in skipped), "")
        )
    worst = spread["min" if promise.direction == "at least" else "max"]
    value = worst if promise.always else spread["median"]
    if not promise.holds(value):
        return Verdict(promise, "not met", value)
    return Verdict(promise, "met", value, median_alone=not promise.holds(worst))
