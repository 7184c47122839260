"""The scheduled runs in progress, which the charm lets finish before it stops controllerd.

controllerd keeps the deadline. If it does not answer, or is too old to know the request, nothing waits.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping

import msgspec

import paths
from controller.unit import control_client
from controller.unit.failure import Failure
from controller.unit.planned_stop import STOP_SECONDS, DrainState

POLL_SECONDS = 1.0
_MAX_NAMED = 20


class _Job(msgspec.Struct, frozen=True):
    """The fields of controllerd's list of jobs that the charm needs here."""

    name: str
    model: str
    schedule: str
    state: str
    holder: str


def drain(limit_seconds: float = STOP_SECONDS) -> str | None:
    """Tell controllerd that it will be stopped. Return why the stop must wait, or None if it need not."""
    return _ask("POST", {"seconds": limit_seconds}).reason


def wait_until_finished(show: Callable[[str], None]) -> None:
    """Return when controllerd may be stopped. `show` gets each new reason for the wait."""
    shown = None
    while (reason := drain()) is not None:
        if reason != shown:
            show(reason)
            shown = reason
        time.sleep(POLL_SECONDS)


def delay_a_stop() -> bool:
    """Return whether controllerd has got SIGTERM, and waits for a run. systemd no longer counts it as running."""
    state = _ask("GET")
    return state.is_stopping and state.reason is not None


def in_cluster(units: Mapping[str, str]) -> str | None:
    """Return the scheduled runs on all units, in words. `units` has the unit of each controller id."""
    try:
        answer = control_client.ask(paths.STATE_DIR, "POST", "/jobs", {})
        jobs = control_client.decoded(answer, dict[str, list[_Job]])["jobs"]
    except Failure as error:
        return f"unknown: {error}"
    names = [
        f"job {job.name}{job.model and f' of model {job.model}'} on {units.get(job.holder) or job.holder}"
        for job in jobs
        if job.state in ("running", "moving") and job.holder and job.schedule != "always"
    ]
    more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
    return ", ".join(names[:_MAX_NAMED]) + more if names else None


def _ask(method: str, document: object = None) -> DrainState:
    try:
        return control_client.decoded(control_client.ask(paths.STATE_DIR, method, "/drain", document), DrainState)
    except Failure:
        return DrainState()
