"""Compares the cluster's own history with what the demo has seen from outside. Pure."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Sequence


def missing(texts: Sequence[str], leaders: Iterable[str], members: Iterable[str]) -> list[str]:
    """Return the events that these texts of `hactl history` lack. The leaders must come in their order."""
    recorded = iter(text.split()[1] for text in texts if text.split()[2:3] in (["leads"], ["leads,"]))
    lacking = [f"controller {leader} leads" for leader, _ in itertools.groupby(leaders) if leader not in recorded]
    wanted = [*(f"controller {member} joined" for member in members), "forced reconfiguration"]
    return lacking + [event for event in wanted if not any(event in text for text in texts)]
