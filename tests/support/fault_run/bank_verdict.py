"""Checks the history of `fault_run.bank_client`. No I/O."""

from __future__ import annotations

import bisect
import collections
import itertools
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

Line = Mapping[str, Any]


def problems(history: Sequence[Line], tokens: Mapping[int, str]) -> Iterator[str]:
    """Yield the anomalies in the history. `tokens` maps each committed transfer's number to its token."""
    yield from (f"error: {line['text']}" for line in history if line["kind"] == "error")
    # A transfer is known once it has been acknowledged, or once any read has returned it.
    known = sorted((line["ended"], line["number"]) for line in history if "number" in line)
    newest = [0, *itertools.accumulate((number for _, number in known), max)]
    for line in history:
        if "number" in line and tokens.get(line["number"]) != line["token"]:
            yield f"{'lost' if line['kind'] == 'write' else 'uncommitted'}: {line}"
        if "since" in line:
            promised = max(line["floor"], newest[bisect.bisect_left(known, (line["since"],))])
            if line["number"] < promised:
                yield f"stale, instead of {promised}: {line}"
            if not line["whole"]:
                yield f"torn: {line}"


def counts(history: Sequence[Line]) -> dict[str, tuple[int, int]]:
    """Return the number of lines of each kind, and how many of them the replica served."""
    total = collections.Counter(line["kind"] for line in history)
    local = collections.Counter(line["kind"] for line in history if line.get("local"))
    return {kind: (count, local[kind]) for kind, count in sorted(total.items())}
