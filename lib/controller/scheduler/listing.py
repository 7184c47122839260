"""The formats in which controllerd describes jobs to hactl and to the metrics.

They are sent as JSON and shown by `--format json`, so field names must not change.
"""

from __future__ import annotations

import datetime
import math
from typing import Final, Literal

import msgspec

from controller.plugins.rollout import Rollout

MAX_LISTED_RUNS: Final = 500
# The verb that messages use for a run with this outcome and an error.
TROUBLE_VERBS: Final = {"failed": "failed", "interrupted": "was interrupted", "succeeded": "did not finish"}

State = Literal["running", "scheduled", "waiting", "moving", "stopping", "paused"]


class JobStatus(msgspec.Struct, frozen=True, rename="kebab"):
    """One job, as `hactl jobs` shows it.

    Times are in UTC, and "" stands for an absent value.

    - `reason`: why the job waits, or how it has failed
    - `holder`: the id of the controller that holds the job's lease
    - `failed_slot`: the slot of the last failure, until a run succeeds
    - `request`: only in the response to `run-job`, the id under which the run will be listed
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
    failed_slot: str = ""
    request: str = ""


class RunStatus(msgspec.Struct, frozen=True, rename="kebab"):
    """One run, or the skipped slots from `slot` to `last_slot`, as `hactl job-runs` shows it.

    Times are in UTC, and "" stands for an absent value. Only a run that the operator has asked for has a `request`.
    A run that has succeeded has a `reason` only if its remaining work was cut off.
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

    `value` is None for a secret, and for a key that is not set. `source` is "" only for a key that is not set.
    """

    key: str
    value: str | None
    source: str
    is_secret: bool


class Changed(Rollout, frozen=True, rename="kebab"):
    """The response to `install-workers` and `remove-workers`.

    `restarts` is False if only packages with jobs have changed, because those need no restart of the controllers.
    `next_runs` has the next few times of each scheduled job that was installed. That list is empty for a paused job.
    """

    restarts: bool = True
    next_runs: dict[str, list[str]] = msgspec.field(default_factory=dict)

    @classmethod
    def of(cls, rollout: Rollout, *, restarts: bool) -> Changed:
        return cls(**msgspec.structs.asdict(rollout), restarts=restarts)


def format_time(time: float | None) -> str:
    """Format a Unix timestamp in UTC. Return "" for None or infinity."""
    if time is None or time == math.inf:
        return ""
    return datetime.datetime.fromtimestamp(time, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
