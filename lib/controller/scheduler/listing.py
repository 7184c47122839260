"""What controllerd tells hactl and the metrics about jobs. Pure."""

from __future__ import annotations

import datetime
import math
from typing import Literal

import msgspec

from controller.plugins.rollout import Rollout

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

    @classmethod
    def of(cls, rollout: Rollout, *, restarts: bool) -> Changed:
        return cls(**msgspec.structs.asdict(rollout), restarts=restarts)


def stamp(time: float | None) -> str:
    if time is None or time == math.inf:
        return ""
    return datetime.datetime.fromtimestamp(time, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
