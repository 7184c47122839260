"""Checks a cloud's log against the final machine rows. No I/O.

The log is authoritative, because the cloud that ran the instances wrote it. The rows only say which should exist.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from demo.machine_log import Life, askers, doubled, lives


@dataclass(frozen=True)
class Verdict:
    """`problems` is empty if all checks passed. `askers` lists the cloud's callers in order."""

    problems: tuple[str, ...]
    lives: tuple[Life, ...]
    askers: tuple[str, ...]

    def __str__(self) -> str:
        there = sum(life.ended is None for life in self.lives)
        told = f"{len(self.lives)} instances, {there} there at the end; asked by: {'; '.join(self.askers)}"
        return "\n".join([*self.problems, told])


def judge(log: Sequence[Mapping[str, Any]], wanted: Iterable[str], rows: Sequence[Mapping[str, Any]]) -> Verdict:
    """Check a run. `wanted` holds the UUIDs of acknowledged additions, and `rows` the final machines from hactl."""
    all_lives = lives(log)
    by_uuid: dict[str, list[Life]] = {}
    for life in all_lives:
        by_uuid.setdefault(life.uuid, []).append(life)
    state = {str(row["uuid"]): str(row["state"]) for row in rows}
    problems = [f"{uuid} was added, and has no row" for uuid in wanted if uuid not in state]
    problems += [f"machine {row['number']} is {row['state']} at the end: {row['reason']}" for row in rows if _open(row)]
    problems += doubled(all_lives)
    for uuid, each in by_uuid.items():
        problems += [f"{uuid} was lost: {life.instance}" for life in each if life.how == "lost"]
        there = [life for life in each if life.ended is None]
        if there and state.get(uuid) != "started":
            problems.append(f"leaked: {there[0].instance} of {uuid}, whose row says {state.get(uuid, 'nothing')}")
        if any(life.how == "stopped" for life in each) and state.get(uuid) == "started":
            problems.append(f"{uuid} was stopped, and is wanted")
    for row in rows:
        found = [life.instance for life in by_uuid.get(str(row["uuid"]), []) if life.ended is None]
        if row["state"] == "started" and not row["manual"] and found != [row["instance"]]:
            problems.append(f"machine {row['number']} is {row['instance']} by its row and {found} by the log")
    return Verdict(tuple(problems), all_lives, askers(log))


def _open(row: Mapping[str, Any]) -> bool:
    return row["state"] not in ("started", "stopped") and not row["manual"]
