"""The messages that controllerd, a run's supervisor and the job's process send each other.

**controllerd and the supervisor** share a Unix socket, which is the supervisor's standard input. controllerd first
sends one byte with two file descriptors: a file that contains the `Order`, and the dial socket. It then sends lines,
each with a new deadline or with `STOP`. The supervisor responds with one `Ending` when all of the job's processes are
gone.

**The dial socket** lets the job open connections to its database. For each connection, the job creates a socket pair
and sends one end to controllerd over the dial socket, along with its time zone (`dbaccessor.sql.time_zone`). This way,
controllerd has no address that another process could dial.

**On such a connection**, the job sends one line for each step of a transaction (`controller.jobs.connection`).
controllerd responds with lines that contain rows, and then with one line that has the result or the error.

The messages are JSON rather than pickles, because controllerd must not trust what it reads from a job. During a
refresh, the processes may have different versions, so the names of fields must not change.
"""

from __future__ import annotations

import base64
import dataclasses
import json
import os
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from controller.jobs.definition import DEFAULT_MEMORY_MIB

STOP: Final = b"stop\n"
# The supervisor sends this before the `Ending` if a scheduled run has succeeded but its process has not exited yet.
# The launcher of 0.11.0 compares this byte.
RETURNED: Final = b" "
# A job has this long between SIGTERM and SIGKILL, unless its lease ends first.
GRACE_SECONDS: Final = 3.0
MAX_LINE_BYTES: Final = 32 << 20
MAX_OUTPUT_CHARACTERS: Final = 4096
MAX_ENDING_BYTES: Final = 4 << 20


@dataclass(frozen=True, repr=False)
class Order:
    """controllerd's instructions for one run. It has no `repr`, because it contains secrets.

    - `folder`: where the job's wheels are unpacked
    - `entry_points`: the `MODULE:FUNCTION` of each job, by the job's name
    - `name`: the job to run. Without a name, the order is the trial of a new package: the process only imports the
      entry points, and returns their definitions as its result.
    - `hidden`: the strings that must not appear in any log
    - `environment`: additional environment variables
    - `timeout_seconds` and `memory_mib`: the limits that the supervisor enforces

    The other fields become the attributes of the job's `Run`.
    """

    folder: str
    entry_points: dict[str, str]
    name: str = ""
    settings: dict[str, Any] = field(default_factory=dict)
    hidden: list[str] = field(default_factory=list)
    environment: dict[str, str] = field(default_factory=dict)
    slot: float | None = None
    previous: Literal["succeeded", "failed", "interrupted"] | None = None
    controller: str = ""
    model: str | None = None
    timeout_seconds: float | None = None
    memory_mib: int = DEFAULT_MEMORY_MIB
    attempt: int = 1

    @property
    def ends_at_return(self) -> bool:
        """Whether the run has succeeded when the function returns.

        This is true of every order with a timeout. A job without a schedule has none, and its threads may keep running.
        """
        return self.timeout_seconds is not None


@dataclass(frozen=True)
class Ending:
    """The outcome of a run.

    - `error`: why the run has not succeeded, or None if its function has returned
    - `was_stopped`: True if the run was ended from outside, so that the error is not the job's fault
    - `result`: the definitions of the jobs, only for a trial
    - `output`: the end of what the run has printed or logged, without secrets. After a timeout, it has the stacks too.
    - `cut_off`: what has ended the process after the function had returned, or None if it has finished its work
    """

    error: str | None = None
    was_stopped: bool = False
    result: Any = None
    output: str = field(default="", compare=False)
    cut_off: str | None = None


def encode_line(message: object) -> bytes:
    """Return a message as one line of JSON. It may be a dataclass."""
    return json.dumps(message, default=dataclasses.asdict).encode() + b"\n"


def read_order(descriptor: int) -> Order:
    """Return the Order in an open file, without moving the file offset, which two processes share."""
    content = os.pread(descriptor, os.fstat(descriptor).st_size, 0)
    return Order(**json.loads(content))


def deadline_line(boottime: float) -> bytes:
    """Return the line that lets the job run until this CLOCK_BOOTTIME time."""
    return f"{boottime!r}\n".encode()


def encode_values(values: Iterable[object]) -> list[object]:
    """Prepare SQLite values for JSON, which has no blob type. A blob becomes a list holding one base64 string."""
    return [[base64.b64encode(value).decode()] if isinstance(value, bytes) else value for value in values]


def decode_values(values: Iterable[Any]) -> tuple[Any, ...]:
    """Reverse `encode_values`."""
    return tuple([base64.b64decode(value[0]) if isinstance(value, list) else value for value in values])
