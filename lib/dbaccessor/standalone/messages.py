"""The messages between a member process and its clients, each encoded as one line of JSON.

The two sides may run different versions, so readers skip unknown messages and keys.
"""

from __future__ import annotations

from typing import Any, Literal, cast

import msgspec

from dbaccessor import errors
from dbaccessor.state import socket_codec
from dbaccessor.status import Status, without_node_ids

# What the member does if no other client is left. `yield` transfers leadership and then behaves like `linger`.
ShutdownPolicy = Literal["stop", "linger", "yield"]


class Hello(msgspec.Struct, frozen=True, tag=True):
    """Registers the sender as a client. It is sent again whenever `functions` grows."""

    settings: dict[str, Any]
    code: str  # The version and location of the sender's `dbaccessor` package.
    functions: tuple[str, ...] = ()
    wants_debug: bool = False

    def asks_the_same(self, other: Hello) -> bool:
        return (self.settings, self.code) == (other.settings, other.code)


class Goodbye(msgspec.Struct, frozen=True, tag=True):
    """Tells the member that the sender has finished using it.

    The member closes the connection when it has done what `afterwards` says. The sender need not be a client.
    """

    afterwards: ShutdownPolicy


class Replace(msgspec.Struct, frozen=True, tag=True):
    """Tells the member to stop even if it has clients, because `dbaccessor serve` needs the directory."""


class Ask(msgspec.Struct, frozen=True, tag=True):
    """Asks for one State, without becoming a client."""


class State(msgspec.Struct, frozen=True, tag=True):
    """Says whether the member is ready, and which frameworks' SQL functions it has loaded.

    `creates` are the databases that `dbaccessor serve` has yet to create. `ips` are the last known IP addresses of the
    members' host names.
    """

    listens: bool = False  # True once the member has confirmed that its port is free.
    is_ready: bool = False
    waits_for: str = ""
    functions: tuple[str, ...] = ()
    creates: tuple[str, ...] = ()
    ips: dict[str, tuple[str, ...]] = {}

    @classmethod
    def of(cls, status: Status) -> State:
        # If a member has no leader or no cluster, its other waits explain why, so list those first.
        ordered = sorted(status.waits, key=lambda wait: wait.for_ in ("leader", "join"))
        waits = without_node_ids("; ".join(str(wait.problem) for wait in ordered), "member")
        cluster = status.cluster
        if status.state == "serving" and cluster is not None and cluster.health in ("healthy", "degraded"):
            has_disk_fault = any(wait.for_ == "disk" for wait in status.waits)
            return cls(listens=True, is_ready=not has_disk_fault, waits_for=waits)
        reason = (cluster and cluster.problem) or status.reason or status.state
        return cls(listens=True, waits_for=waits or without_node_ids(reason, "member"))


class Log(msgspec.Struct, frozen=True, tag=True):
    """A log record from the member, which the client passes to the logger called `name`."""

    name: str
    level: int
    text: str


class Ending(msgspec.Struct, frozen=True, tag=True):
    """The member's process is about to exit. After a failure, `error` names a class of `dbaccessor.errors`."""

    error: str = ""
    text: str = ""

    def failure(self) -> errors.DbAccessorError | None:
        # For a program that is waiting for its member, any other failure is permanent.
        kind = errors.class_named(self.error, among=(errors.LibraryTooOld, errors.NotReady))
        return kind(self.text) if self.error else None


Message = Hello | Goodbye | Replace | Ask | State | Log | Ending


def decode(line: bytes) -> Message | None:
    """Return the message in a line, or None if this version does not know it."""
    return socket_codec.decode_line(line, cast(type[Message], Message))
