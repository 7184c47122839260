"""Builds a recording from a player's raw data, stores it, and compares two recordings.

A recording maps a place, such as "deploy | a/0 | 1 install", to the facts observed there. It contains no ids, times or
addresses.
"""

from __future__ import annotations

import bisect
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import yaml

Recording = dict[str, dict[str, Any]]
_Hook = tuple[str, dict[str, Any]]
ABSENT = "<absent>"
_SEPARATOR = " | "
_UUID = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_MASKS = (
    (_UUID, "<uuid>"),
    (r"\b[0-9a-v]{20}\b", "<secret>"),
    (r"\b20[0-8]\d-\d\d-\d\d[T ][\d:.]+Z", "<time>"),  # The scenario's own times are later.
    (r"\brecording-[0-9a-f]{4}\b", "<model>"),
    (r'(?<="JUJU_VERSION": ")(\d+\.\d+)[\d.]+', r"\1.<patch>"),
    (r"\b(?!127\.)\d+\.\d+\.\d+\.\d+", "<address>"),
)
# The values of these variables are random or depend on the machine.
_ONLY_NAMED = (
    "JUJU_CONTEXT_ID",
    "JUJU_ACTION_UUID",
    "JUJU_ACTION_TAG",
    "JUJU_AVAILABILITY_ZONE",
    "JUJU_AGENT_SOCKET_ADDRESS",
    "PATH",
)
# The shell in the charm's dispatch script sets these.
_OF_THE_SHELL = ("PWD", "OLDPWD", "SHLVL", "_")


def make(steps: list[dict[str, Any]], journals: dict[str, list[dict[str, Any]]]) -> Recording:
    """Return the recording: for each step its commands, the hooks of each unit, and the status at its end."""
    steps, journals = _masked([steps, journals])
    starts = [step["time"] for step in steps]
    recording: Recording = {}
    for index, step in enumerate(steps):
        recording[_place(step["name"], "juju")] = step["commands"]
        for unit, journal in sorted(journals.items()):
            entries = [entry for entry in journal if bisect.bisect(starts, entry["time"]) - 1 == index]
            hooks = [(entry["name"], _environment(entry["environment"]) | entry["answers"]) for entry in entries]
            for number, (name, facts) in enumerate(_without_chance(hooks), 1):
                recording[_place(step["name"], unit, f"{number} {name}")] = facts
        recording[_place(step["name"], "status")] = _status(step["units"])
    return {place: facts for place, facts in recording.items() if facts}


def _without_chance(hooks: list[_Hook]) -> list[_Hook]:
    """Return one unit's hooks for one step, with Juju's non-determinism removed.

    Juju may repeat a `-changed` hook, join units in any order, and elect a new leader before the old one departs.
    """
    if {"leader-elected", "peers-relation-departed"} <= {name for name, _ in hooks}:
        hooks = sorted(hooks, key=lambda hook: hook[0] != "peers-relation-departed")
        hooks[0][1]["is-leader"] = "<by chance>"
        for _, facts in hooks[1:]:
            facts |= {fact: "<by chance>" for fact in facts if fact.startswith("relation-list")}
    if sum(name.endswith("-joined") for name, _ in hooks) > 1:
        hooks = sorted(hooks, key=lambda hook: hook[1].get("$JUJU_REMOTE_UNIT", ""))
        for _, facts in hooks:
            if facts.get("$JUJU_REMOTE_UNIT"):
                facts[f"relation-list -r {facts['$JUJU_RELATION_ID']}"] = "<by chance>"
    return [hook for i, hook in enumerate(hooks) if not (i and hook == hooks[i - 1] and hook[0].endswith("-changed"))]


def _place(*parts: str) -> str:
    return _SEPARATOR.join(parts)


def _masked(value: Any) -> Any:
    """Return the value without ids, times and addresses. Mount points get numbers, which show when they change."""
    text = json.dumps(value, sort_keys=True)
    for number, uuid in enumerate(dict.fromkeys(re.findall(f"/storage/({_UUID})", text)), 1):
        text = text.replace(uuid, f"<uuid {number}>")
    for pattern, mask in _MASKS:
        text = re.sub(pattern, mask, text)
    return json.loads(text)


def _environment(variables: dict[str, str]) -> dict[str, str]:
    named = {name: value for name, value in variables.items() if name not in _OF_THE_SHELL}
    return {f"${name}": "<set>" if name in _ONLY_NAMED else value for name, value in named.items()}


def _status(units: dict[str, Any]) -> dict[str, str]:
    facts = {}
    for name, unit in units.items():
        statuses = (unit["workload-status"], unit["juju-status"])
        words = [f"{status['current']} {status.get('message', '')}".strip() for status in statuses]
        facts[name] = ", ".join([*words, *["leader"] * unit.get("leader", False)])
        facts |= {f"{name} life": status["life"] for status in statuses if "life" in status}
    return facts


# A file stores only the facts that differ from the unit's previous hook, so that it shows what changes.


def render(recording: Recording) -> str:
    last: dict[str, dict[str, Any]] = {}
    short = {}
    for place, facts in recording.items():
        before = last.get(_series(place), {})
        short[place] = {key: facts.get(key, ABSENT) for key in _differing(before, facts)}
        last[_series(place)] = facts
    return yaml.safe_dump(short, sort_keys=False, width=120, default_flow_style=False)


def parse(text: str) -> Recording:
    last: dict[str, dict[str, Any]] = {}
    recording = {}
    for place, changes in yaml.safe_load(text).items():
        merged = last.get(_series(place), {}) | changes
        recording[place] = last[_series(place)] = {key: value for key, value in merged.items() if value != ABSENT}
    return recording


def _series(place: str) -> str:
    """Return a key that is the same for all hooks of one unit, and unique for every other place."""
    parts = place.split(_SEPARATOR)
    return parts[1] if len(parts) == 3 and not place.endswith("juju exec") else place


def _differing(one: dict[str, Any], other: dict[str, Any]) -> list[str]:
    return sorted(key for key in one | other if one.get(key, ABSENT) != other.get(key, ABSENT))


@dataclass(frozen=True)
class Difference:
    """One difference between two recordings. `fact` is "" if only one of them has this place."""

    place: str
    fact: str
    juju: Any
    localjuju: Any

    def __str__(self) -> str:
        return f"{self.place}: {self.fact}\n    Juju:      {self.juju!r}\n    localjuju: {self.localjuju!r}"


def compare(juju: Recording, localjuju: Recording) -> Iterator[Difference]:
    for place in juju | localjuju:
        if place not in juju or place not in localjuju:
            yield Difference(place, "", *("happens" if place in one else ABSENT for one in (juju, localjuju)))
            continue
        for fact in _differing(juju[place], localjuju[place]):
            yield Difference(place, fact, juju[place].get(fact, ABSENT), localjuju[place].get(fact, ABSENT))
