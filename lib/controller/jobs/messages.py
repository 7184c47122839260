"""What controllerd, a run's supervisor and the job's process send each other.

- The supervisor's standard input is a unix socket. controllerd sends one byte with two descriptors: a file with the
  `Order`, and the dial socket. Then it sends lines, each with a new deadline or `STOP`. The supervisor answers with one
  `Ending`, when all processes of the job are gone.
- For each connection to its database, the job makes a pair of sockets, and sends one of them over the dial socket. So
  controllerd listens on nothing that another process could reach.
- On a connection, the job sends one line for each step. controllerd answers with lines of rows, and then with one line
  that has the result or the error.

Everything is JSON, because controllerd must not trust what it reads from a job.
"""

from __future__ import annotations

import base64
import dataclasses
import json
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from controller.jobs.definition import DEFAULT_MEMORY_MIB

STOP: Final = b"stop\n"
# The supervisor sends this before the `Ending` if a scheduled run has succeeded, but its process has not ended yet.
# It is white space, so a controllerd that does not know it reads it as part of the `Ending`'s JSON.
RETURNED: Final = b" "
# A job has this long between SIGTERM and SIGKILL, unless its lease ends first.
GRACE_SECONDS: Final = 3.0
MAX_LINE_BYTES: Final = 32 << 20
MAX_OUTPUT_CHARACTERS: Final = 4096
MAX_ENDING_BYTES: Final = 4 << 20


@dataclass(frozen=True, repr=False)
class Order:
    """One run of the job `name`. `entry_points` are by the job's name. `hidden` are the texts to keep out of logs.

    Without a `name`, the process only imports the entry points, and its result has their definitions.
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
        """Whether the work is done when the function returns.

        A job without a schedule, and so without a timeout, may go on in its threads until it is stopped.
        """
        return self.timeout_seconds is not None


@dataclass(frozen=True)
class Ending:
    """How a run has ended. Without an `error`, its function has returned. `was_stopped`: it is not the job's fault.

    `output` is the end of what the run has printed or logged, without secrets. A timeout adds the stacks.
    """

    error: str | None = None
    was_stopped: bool = False
    result: Any = None
    output: str = field(default="", compare=False)


def line(message: object) -> bytes:
    return json.dumps(message, default=dataclasses.asdict).encode() + b"\n"


def deadline_line(boottime: float) -> bytes:
    """Return the line that lets the job run until this time of CLOCK_BOOTTIME."""
    return f"{boottime!r}\n".encode()


def encode_values(values: Iterable[object]) -> list[object]:
    """JSON has all of SQLite's types but the blob. A blob becomes a list with its base64."""
    return [[base64.b64encode(value).decode()] if isinstance(value, bytes) else value for value in values]


def decode_values(values: Iterable[Any]) -> tuple[Any, ...]:
    return tuple([base64.b64decode(value[0]) if isinstance(value, list) else value for value in values])
