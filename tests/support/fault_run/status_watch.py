"""Watches `juju status` and the voters during routine operations, and records what an operator should never see."""

from __future__ import annotations

import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from fault_run.on_localjuju import APP, JujuStage
from localjuju.client import Client

_POLL_SECONDS = 0.3
_REPAIR = re.compile(r"rebuild-cluster|recover|restore|revive|--force|force=|outdated")
_REMOVAL = re.compile(r"\bremove\b")


def objection(level: str, message: str, members: set[str]) -> str | None:
    """Return what is wrong with this status for a healthy cluster, or None. `members` are the serving units."""
    if level in ("blocked", "error"):
        return f"is {level}"
    if _REPAIR.search(message):
        return "advises a repair"
    named_units = set(re.findall(rf"{APP}/\d+", message))
    if _REMOVAL.search(message) and (not named_units or named_units & members):
        return "advises removing a working member"
    return None


class StatusWatch:
    """A context manager that polls in a thread. `problems` maps each finding to the time it was first seen."""

    def __init__(self, juju: Client, stage: JujuStage, *, min_voters: int, may_degrade: bool) -> None:
        self._min_voters = min_voters
        self._may_degrade = may_degrade
        self._fewest_units = len(stage.controllers())
        self.problems: dict[str, float] = {}
        self._juju = juju
        self._stage = stage
        self._statuses: dict[str, tuple[str, str]] = {}
        self._stopped = threading.Event()
        self._pool = ThreadPoolExecutor(1)

    def __enter__(self) -> StatusWatch:
        self._polling = self._pool.submit(self._poll)
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._pool.shutdown()
        self._polling.result()

    def _poll(self) -> None:
        while not self._stopped.wait(_POLL_SECONDS):
            app = self._juju.status()["applications"][APP]
            self._fewest_units = min(self._fewest_units, len(self._stage.controllers()))
            members = {unit for unit in app["units"] if self._check_voters(unit)}
            self._check_status(APP, app["application-status"], members)
            for name, unit in app["units"].items():
                self._check_status(name, unit["workload-status"], members)

    def _check_voters(self, unit: str) -> bool:
        """Check the number of voters if this unit is the database leader. Return whether the unit is serving."""
        status = self._stage.status(unit)
        members = (status.get("cluster") or {}).get("members", [])
        voters = sum(member["role"] == "voter" for member in members)
        if voters < self._min_voters and any(member["here"] and member["leader"] for member in members):
            self.problems.setdefault(f"{unit} leads only {voters} voters", time.monotonic())
        return status.get("state") == "serving"

    def _check_status(self, name: str, status: dict[str, Any], members: set[str]) -> None:
        level, message = status["current"], status.get("message", "")
        if self._statuses.get(name) == (level, message):
            return
        self._statuses[name] = level, message
        self._stage.tell("status", name=name, level=level, message=message, at=time.monotonic())
        if "degraded" in message and not self._may_degrade:
            self.problems.setdefault(f"{name} is degraded: {message}", time.monotonic())
        if "add units" in message and self._fewest_units >= 3:
            self.problems.setdefault(f"{name} asks for more units: {message}", time.monotonic())
        if problem := objection(level, message, members):
            self.problems.setdefault(f"{name} {problem}: {message}", time.monotonic())
