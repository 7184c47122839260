"""Derives the lives of instances, and takeovers by other controllers, from the cloud's log. Pure.

The log shows what really ran, whatever the controllers believe, because the cloud itself writes it.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

_BEGIN = "start"
_ENDS = ("stopped", "failed", "lost")


@dataclass(frozen=True)
class Life:
    """One instance. Times are CLOCK_MONOTONIC. `ended` is None while it exists. `how` is the event that ended it."""

    uuid: str
    instance: str
    begun: float
    ended: float | None = None
    how: str = ""


@dataclass(frozen=True)
class Takeover:
    """A controller's first request to the cloud after the death of another one: the sender, and the time."""

    who: str
    at: float


def lives(log: Iterable[Mapping[str, Any]]) -> tuple[Life, ...]:
    """Return all instances that have ever existed, in the order in which they started."""
    found: dict[str, Life] = {}
    for event in log:
        if event["event"] == _BEGIN:
            found[event["instance"]] = Life(event["uuid"], event["instance"], event["at"])
        elif event["event"] in _ENDS:
            begun = found[event["instance"]]
            found[event["instance"]] = Life(begun.uuid, begun.instance, begun.begun, event["at"], event["event"])
    return tuple(found.values())


def doubled(all_lives: Iterable[Life]) -> list[str]:
    """Return a sentence for each machine that had two instances, at the same time or one after another.

    An instance that failed to start does not count, if it had ended before the next one began.
    """
    by_uuid: dict[str, list[Life]] = {}
    for life in all_lives:
        by_uuid.setdefault(life.uuid, []).append(life)
    problems = []
    for uuid, each in by_uuid.items():
        for first, second in itertools.pairwise(sorted(each, key=lambda life: life.begun)):
            if first.ended is None or first.ended > second.begun:
                problems.append(f"{uuid} had two instances at the same time: {first.instance} and {second.instance}")
            elif first.how != "failed":
                problems.append(f"{uuid} had two instances in succession: {first.instance} and {second.instance}")
    return problems


def askers(log: Iterable[Mapping[str, Any]]) -> tuple[str, ...]:
    """Return the senders of all requests to the cloud, each once, in order. A sender is a controller with its token."""
    return tuple(dict.fromkeys(str(event["by"]) for event in log if event["event"].startswith("asked")))


def takeover(log: Sequence[Mapping[str, Any]], moment: float) -> Takeover | None:
    """Return the first sender after `moment` that differs from the last one before it, or None if there is none yet."""
    asked = [event for event in log if event["event"].startswith("asked")]
    before = [event["by"] for event in asked if event["at"] <= moment]
    for event in asked:
        if event["at"] > moment and (not before or event["by"] != before[-1]):
            return Takeover(str(event["by"]), float(event["at"]))
    return None
