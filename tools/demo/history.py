"""Compares the writer's history with the rows that the database has at the end. Pure.

Each row number is used for one attempt only, so the database must contain every acknowledged number and no rejected
one. An indefinite one may or may not be present. Each row counts how many times it was applied, which must be once.
"""

from __future__ import annotations

import itertools
import json
import statistics
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

Outcome = Literal["acknowledged", "refused", "indefinite"]


@dataclass(frozen=True)
class Attempt:
    """One row that the writer tried to append. Times are CLOCK_MONOTONIC, which all processes here share."""

    number: int
    outcome: Outcome
    sent: float
    done: float
    reason: str = ""


@dataclass(frozen=True)
class Verdict:
    """The result of the comparison. `wrong` is empty if the history and the rows agree."""

    acknowledged: int
    refused: int
    indefinite: int
    indefinite_kept: int
    lost: tuple[int, ...] = ()
    ghosts: tuple[int, ...] = ()
    repeated: tuple[int, ...] = ()
    unknown: tuple[int, ...] = ()

    @property
    def wrong(self) -> dict[str, tuple[int, ...]]:
        problems = {
            "acknowledged but missing": self.lost,
            "rejected but present": self.ghosts,
            "applied more than once": self.repeated,
            "present but never sent": self.unknown,
        }
        return {what: numbers for what, numbers in problems.items() if numbers}


def line(event: str, **facts: Any) -> bytes:
    """Return one event as a line of JSON, which `parse` reads."""
    return json.dumps({"event": event, **facts}, separators=(",", ":")).encode() + b"\n"


def parse(text: bytes) -> list[dict[str, Any]]:
    """Return the events in all complete lines. If the writer was killed, the last line may be incomplete."""
    complete_lines, _, _ = text.rpartition(b"\n")
    return [json.loads(text) for text in complete_lines.split(b"\n") if text]


def attempts(events: Iterable[Mapping[str, Any]]) -> list[Attempt]:
    """Return the write events as attempts, in their order."""
    return [
        Attempt(e["number"], e["outcome"], e["sent"], e["done"], e.get("reason", ""))
        for e in events
        if e["event"] == "write"
    ]


def judge(made: Sequence[Attempt], rows: Mapping[int, int]) -> Verdict:
    """Compare the attempts with `rows`, which maps each number to how often it was applied.

    Raises ValueError if a number was used twice.
    """
    outcome = {attempt.number: attempt.outcome for attempt in made}
    if len(outcome) != len(made):
        raise ValueError("a row number was used for two attempts, so its row cannot be checked")
    numbers: dict[str, list[int]] = {"acknowledged": [], "refused": [], "indefinite": []}
    for number, result in outcome.items():
        numbers[result].append(number)
    return Verdict(
        acknowledged=len(numbers["acknowledged"]),
        refused=len(numbers["refused"]),
        indefinite=len(numbers["indefinite"]),
        indefinite_kept=sum(n in rows for n in numbers["indefinite"]),
        lost=tuple(n for n in numbers["acknowledged"] if n not in rows),
        ghosts=tuple(n for n in numbers["refused"] if n in rows),
        repeated=tuple(n for n, times in sorted(rows.items()) if times != 1),
        unknown=tuple(n for n in sorted(rows) if n not in outcome),
    )


@dataclass(frozen=True)
class Outage:
    """One disruption: when it began, and the end of the period in which its effects are counted."""

    begun: float
    ended: float


def gap_ms(made: Iterable[Attempt], outage: Outage) -> float | None:
    """Return the longest time without a committed row around `outage`, in ms, or None if no row came after it began.

    This is the time between two acknowledgements, as the writer saw them. The first of them may be older than the
    outage.
    """
    acknowledged_at = sorted(a.done for a in made if a.outcome == "acknowledged" and a.done <= outage.ended)
    gaps = [b - a for a, b in itertools.pairwise(acknowledged_at) if b >= outage.begun]
    return round(max(gaps) * 1000, 1) if gaps else None


def first_acknowledged(made: Iterable[Attempt], after: float) -> float | None:
    """Return when the first row sent after `after` was acknowledged."""
    return min((a.done for a in made if a.outcome == "acknowledged" and a.sent >= after), default=None)


def median(values: Sequence[float]) -> float | None:
    return statistics.median(values) if values else None
