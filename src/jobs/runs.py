"""Lets scheduled job runs finish before the charm stops controllerd.

controllerd enforces the deadline. If it does not respond, the charm doesn't wait.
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
    """The fields of controllerd's job list that this module uses."""

    name: str
    model: str
    schedule: str
    state: str
    holder: str


def drain(limit_seconds: float = STOP_SECONDS) -> str | None:
    """Tell controllerd that it is about to be stopped. Return the reason to wait, or None if it can be stopped now."""
    return _request_drain_state("POST", {"seconds": limit_seconds}).reason


def wait_until_finished(show: Callable[[str], None]) -> None:
    """Block until controllerd can be stopped. `show` is called whenever the reason for waiting changes."""
    last_reason = None
    while (reason := drain()) is not None:
        if reason != last_reason:
            show(reason)
            last_reason = reason
        time.sleep(POLL_SECONDS)


def are_delaying_shutdown() -> bool:
    """Return whether controllerd has received SIGTERM and is waiting for a run to finish.

    In this state, systemd no longer reports the service as running.
    """
    state = _request_drain_state("GET")
    return state.is_stopping and state.reason is not None


def describe_in_progress(units: Mapping[str, str]) -> str | None:
    """Describe the scheduled runs in progress on all units, if any. `units` maps controller ids to unit names."""
    try:
        response = control_client.ask(paths.STATE_DIR, "POST", "/jobs", {})
        jobs = control_client.decoded(response, dict[str, list[_Job]])["jobs"]
    except Failure as error:
        return f"unknown: {error}"
    names = [
        f"job {job.name}{job.model and f' of model {job.model}'} on {units.get(job.holder) or job.holder}"
        for job in jobs
        if job.state in ("running", "moving") and job.holder and job.schedule != "always"
    ]
    more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
    return ", ".join(names[:_MAX_NAMED]) + more if names else None


def _request_drain_state(method: str, document: object = None) -> DrainState:
    try:
        return control_client.decoded(control_client.ask(paths.STATE_DIR, method, "/drain", document), DrainState)
    except Failure:
        return DrainState()
