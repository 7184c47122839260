"""Checks the history of `fault_run.chain`. No I/O."""

from __future__ import annotations

import bisect
import collections
import itertools
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from fault_run.bank_verdict import Line
from fault_run.chain import COLUMNS

_ADDING = ("link", "link alone")


def problems(history: Sequence[Line], rows: Sequence[Any], seats: Mapping[int, str]) -> Iterator[str]:
    """Yield the anomalies in the history. `rows` and `seats` are the final results of LINKS and SEATS."""
    links = [dict(zip(COLUMNS, row, strict=True)) for row in rows]
    stored = {link["token"]: link for link in links}
    lines = [line for line in history if line["kind"].startswith("link")]
    yield from _stored_problems(links)
    for line in lines:
        yield from _own_problems(line, stored)
    yield from _stale_reads(lines, stored)
    yield from _seat_problems([line for line in history if "seat" in line], seats)


def _stored_problems(links: Sequence[Line]) -> Iterator[str]:
    tokens = collections.Counter(link["token"] for link in links)
    yield from (f"doubled link: {token}" for token, count in tokens.items() if count > 1)
    for before, link in itertools.pairwise(links):
        if (link["position"], link["previous"]) != (before["position"] + 1, before["token"]):
            yield f"broken chain: {link} follows {before}"


def _own_problems(line: Line, stored: Mapping[str, Line]) -> Iterator[str]:
    link = stored.get(line["token"])
    if link is None:
        if line["kind"] in _ADDING and line["outcome"] == "done":
            yield f"lost link: {line}"
    elif line["kind"] not in _ADDING or line["outcome"] == "failed":
        yield f"stored despite its rollback: {line}"
    elif not line.get("saw", {}).items() <= link.items():
        yield f"stored otherwise than seen: {link} for {line}"
    if "read" in line:
        position, token = line["read"]
        if stored.get(token, {}).get("position") != position:
            yield f"uncommitted read: {line}"
        if line.get("read again", line["read"]) != line["read"]:
            yield f"unrepeatable read: {line}"


def _stale_reads(lines: Sequence[Line], stored: Mapping[str, Line]) -> Iterator[str]:
    """Find stale reads. A link is known once it has been acknowledged, or once a transaction has read it."""
    reads = [(line["ended"], line["read"][0]) for line in lines if "read" in line]
    added = [line for line in lines if line["outcome"] == "done" and line["token"] in stored]
    known = sorted(reads + [(line["ended"], stored[line["token"]]["position"]) for line in added])
    newest = [0, *itertools.accumulate((position for _, position in known), max)]
    for line in lines:
        if "read" in line and line["read"][0] < (promised := newest[bisect.bisect_left(known, (line["began"],))]):
            yield f"stale read, instead of {promised}: {line}"


def _seat_problems(lines: Sequence[Line], seats: Mapping[int, str]) -> Iterator[str]:
    for line in lines:
        owner = seats.get(line["seat"])
        has_won = line["kind"] == "seat won" and line["outcome"] == "done"
        if line["outcome"] != "in doubt" and has_won != (owner == line["token"]):
            yield f"wrong outcome: {owner} has the seat of {line}"
        elif line["kind"] == "seat lost" and owner is None:
            yield f"refused because of an uncommitted row: {line}"
