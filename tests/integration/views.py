"""Reads each unit's view of the cluster with the get-cluster action."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Sequence
from typing import Any

import pytest
from juju.unit import Unit

View = dict[str, Any]


async def agreed(units: Sequence[Unit], seconds: float, holds: Callable[[View], bool]) -> list[View]:
    """Return the units' views as soon as all units respond and `holds` is true for each view."""
    views: list[View] = []
    try:
        async with asyncio.timeout(seconds):
            while len(views) < len(units) or not all(map(holds, views)):
                actions = await asyncio.gather(*(unit.run_action("get-cluster") for unit in units))
                finished = await asyncio.gather(*(action.wait() for action in actions))
                completed = [action for action in finished if action.status == "completed"]
                views = [{"unit": a.receiver, **a.results, "status": json.loads(a.results["json"])} for a in completed]
    except TimeoutError:
        pytest.fail(f"not within {seconds:.0f} s; the units see: {json.dumps(views, indent=1)}")
    return views


def leads(view: View) -> bool:
    """Return whether this view comes from the database leader."""
    return bool(view["status"]["controller-id"] == view["leader"])


def recovered(killed: View) -> Callable[[View], bool]:
    """Return a predicate that is true once the killed unit has restarted and all three members are healthy."""

    def holds(view: View) -> bool:
        has_restarted = view["unit"] != killed["unit"] or view["status"]["since"] != killed["status"]["since"]
        return has_restarted and (view["state"], view["health"], view["members"]) == ("serving", "healthy", "3")

    return holds
