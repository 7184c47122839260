"""Derives instance lifetimes and controller takeovers from the cloud's log. Pure.

The cloud writes this log itself, so it shows what actually ran, regardless of what the controllers believe.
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
    """The first request to the cloud by a controller after another one died: its sender and its time."""

    who: str
    at: float


def lives(log: Iterable[Mapping[str, Any]]) -> tuple[Life, ...]:
    """Return all instances that have ever existed, in the order in which they started."""
    by_instance: dict[str, Life] = {}
    for event in log:
        if event["event"] == _BEGIN:
            by_instance[event["instance"]] = Life(event["uuid"], event["instance"], event["at"])
        elif event["event"] in _ENDS:
            life = by_instance[event["instance"]]
            by_instance[event["instance"]] = Life(life.uuid, life.instance, life.begun, event["at"], event["event"])
    return tuple(by_instance.values())


def doubled(all_lives: Iterable[Life]) -> list[str]:
    """Return a sentence for each machine that had two instances, at the same time or one after another.

    An instance that failed to start does not count, if it had ended before the next one began.
    """
    by_uuid: dict[str, list[Life]] = {}
    for life in all_lives:
        by_uuid.setdefault(life.uuid, []).append(life)
    problems = []
    for uuid, machine_lives in by_uuid.items():
        for first, second in itertools.pairwise(sorted(machine_lives, key=lambda life: life.begun)):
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
    requests = [event for event in log if event["event"].startswith("asked")]
    before = [event["by"] for event in requests if event["at"] <= moment]
    for event in requests:
        if event["at"] > moment and (not before or event["by"] != before[-1]):
            return Takeover(str(event["by"]), float(event["at"]))
    return None
