"""What controllerd tells hactl and the metrics about jobs. Pure."""

from __future__ import annotations

import datetime
import math
from typing import Final, Literal

import msgspec

from controller.plugins.rollout import Rollout

MAX_LISTED_RUNS: Final = 500

State = Literal["running", "scheduled", "waiting", "moving", "stopping", "paused"]


class JobStatus(msgspec.Struct, frozen=True, rename="kebab"):
    """One job, as `hactl jobs` shows it.

    Times are in UTC. "" stands for none. `reason` says why the job waits, or how it has failed.
    """

    name: str
    model: str
    package: str
    schedule: str
    state: State
    reason: str
    holder: str
    is_failing: bool
    last_success: str
    last_failure: str
    last_error: str
    next_run: str
    overdue_seconds: int
    database: str
    running_since: str = ""
    failed_slot: str = ""  # The slot of the last failure, until a run succeeds.
    request: str = ""  # Only in the answer to `run-job`: the id by which to find the run.


class RunStatus(msgspec.Struct, frozen=True, rename="kebab"):
    """One run, or the skipped slots from `slot` to `last_slot`, as `hactl job-runs` shows it.

    Times are in UTC. "" stands for none. Only a run that the operator has asked for has a `request`.
    """

    name: str
    model: str
    outcome: Literal["requested", "running", "succeeded", "failed", "interrupted", "skipped"]
    slot: str = ""
    last_slot: str = ""
    started: str = ""
    ended: str = ""
    attempt: int = 0
    controller: str = ""
    reason: str = ""
    output: str = ""
    id: str = ""
    request: str = ""


class SettingStatus(msgspec.Struct, frozen=True, rename="kebab"):
    """One setting, as `hactl job-config` shows it.

    `value` is None for a secret, and for a key that is not set. Only the latter has no `source`.
    """

    key: str
    value: str | None
    source: str
    is_secret: bool


class Changed(Rollout, frozen=True, rename="kebab"):
    """The answer to an install or a removal. A change of job packages alone `restarts` no controller."""

    restarts: bool = True
    # For each scheduled job that was installed. A paused job has none.
    next_runs: dict[str, list[str]] = msgspec.field(default_factory=dict)

    @classmethod
    def of(cls, rollout: Rollout, *, restarts: bool) -> Changed:
        return cls(**msgspec.structs.asdict(rollout), restarts=restarts)


def stamp(time: float | None) -> str:
    if time is None or time == math.inf:
        return ""
    return datetime.datetime.fromtimestamp(time, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
