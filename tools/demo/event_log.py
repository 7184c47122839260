"""Compares the cluster's event history with what the demo observed from outside. Pure."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Sequence


def missing(texts: Sequence[str], leaders: Iterable[str], members: Iterable[str]) -> list[str]:
    """Return the events that are missing from these `hactl history` lines. Leaders must appear in order."""
    recorded = iter(text.split()[1] for text in texts if text.split()[2:3] in (["leads"], ["leads,"]))
    missing_leaders = [
        f"controller {leader} leads" for leader, _ in itertools.groupby(leaders) if leader not in recorded
    ]
    expected = [*(f"controller {member} joined" for member in members), "forced reconfiguration"]
    return missing_leaders + [event for event in expected if not any(event in text for text in texts)]
