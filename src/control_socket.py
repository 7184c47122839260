"""Reads controllerd's reports from control.socket, and returns them as typed values.

A read never fails a hook. If controllerd does not respond, the result is None and the unit status reports it. To notify
controllerd that controller.conf has changed, use `controller.unit.unix_http.reload`.
"""

from __future__ import annotations

import contextlib
import logging
import time
from dataclasses import dataclass
from pathlib import Path

import msgspec

import dbaccessor.status
from controller.unit import control_client, unix_http
from controller.unit.failure import Failure, InDoubt
from dbaccessor.status import Line

logger = logging.getLogger(__name__)

LEAVE_TIMEOUT_SECONDS = 55.0
# The longest that a hook waits for the node, because `juju status` is not updated in the meantime. If the node starts
# serving later, controllerd requests another hook.
SERVING_TIMEOUT_SECONDS = 5.0
# A unit's last hook waits longer, because only a running node can leave the cluster.
REVIVAL_TIMEOUT_SECONDS = 20.0
_POLL_SECONDS = 0.2
# A healthy controllerd responds in milliseconds, and the unit status should report a frozen one promptly.
_ANSWER_SECONDS = 1.5
_MESSAGE_SECONDS = 0.2
# A leader election takes less than this. If a node has had no leader for longer, the hook stops waiting for it.
ELECTION_SECONDS = 1.0


class Status(dbaccessor.status.Status, frozen=True, rename="kebab", kw_only=True):
    """controllerd's status. `raw` is the original JSON, which may have keys that this charm does not know."""

    raw: str = ""

    @property
    def is_ready(self) -> bool:
        """Whether the node is serving and the workers have opened their databases."""
        return self.serves and self.workers.ready

    @property
    def is_waiting(self) -> bool:
        """Whether this node is waiting for a leader, for another controller or for the charm."""
        return self.state in ("serving", "waiting") and not self.serves


@dataclass(frozen=True)
class ClientUpdate:
    """The outcome of updating the related applications.

    `digest` identifies the API details that they now have. It is None if this is not the leader unit, or no application
    is related. Unless the update `is_complete`, controllerd requests another hook as soon as it can read the database.
    """

    digest: str | None = None
    is_complete: bool = True


def status(state_dir: Path) -> Status | None:
    body = _get(state_dir, "/status")
    if body is None:
        return None
    try:
        return msgspec.structs.replace(msgspec.json.decode(body, type=Status), raw=body.decode())
    except msgspec.DecodeError as error:
        logger.warning("cannot parse controllerd's status: %s", error)
        return None


def db_state(state_dir: Path) -> str | None:
    """Return the node's db-state verbatim, or None if the node is not a member or does not respond."""
    body = _get(state_dir, "/db-state")
    return None if body is None else body.decode(errors="replace").strip() or None


def wait_until_serving(state_dir: Path, timeout_seconds: float) -> Status | None:
    """Return the status as soon as controllerd is ready. At the deadline, return the last status.

    Give up early if the node has been waiting for longer than an election takes. The hook should then finish, so that
    the status can report unreachable members, or a later hook can write the controller.conf that the node needs. Also
    give up immediately if controllerd is frozen, meaning that it accepts connections but does not respond.
    """
    deadline = time.monotonic() + timeout_seconds
    waiting_since: float | None = None
    while True:
        requested_at = time.monotonic()
        latest = status(state_dir)
        now = time.monotonic()
        is_frozen = latest is None and now - requested_at >= _ANSWER_SECONDS
        if (latest is not None and latest.is_ready) or is_frozen or now >= deadline:
            return latest
        if latest is None or not latest.is_waiting:
            waiting_since = None
        elif waiting_since is None:
            waiting_since = now
        elif now - waiting_since >= ELECTION_SECONDS:
            return latest
        time.sleep(_POLL_SECONDS)


def report_displayed_status(
    state_dir: Path, seen: Status | None, *, include_cluster: bool, clients: ClientUpdate
) -> None:
    """Tell controllerd what `juju status` shows after this hook, so that it can request a hook when that is outdated.

    `seen` is None if controllerd did not respond. The message is sent anyway, because a frozen controllerd reads it
    when it resumes. Failures are ignored.
    """
    headline = seen.headline if seen is not None else None
    digest = clients.digest if clients.is_complete else ""  # An empty digest is always outdated.
    status_lines: dict[str, Line | str] = {} if digest is None else {"clients": digest}
    if headline is not None:
        status_lines["controller"] = headline.controller.as_shown
        if include_cluster:
            status_lines["cluster"] = headline.cluster.as_shown
    with contextlib.suppress(unix_http.NoSocket, unix_http.SocketTimeout):
        message = msgspec.json.encode(status_lines)
        unix_http.request(state_dir / unix_http.CONTROL, "POST", "/shown", message, timeout_seconds=_MESSAGE_SECONDS)


def announce_departure(state_dir: Path) -> None:
    """Tell controllerd that this unit is leaving, so that it requests no more hooks. A failure is ignored."""
    with contextlib.suppress(unix_http.NoSocket, unix_http.SocketTimeout):
        unix_http.request(state_dir / unix_http.CONTROL, "POST", "/unit-leaves")


def leave(state_dir: Path) -> tuple[bool, str]:
    """Ask the node to leave its cluster. Return whether it has definitely left, and a description of the outcome."""
    try:
        return True, f"left the cluster: {control_client.command(state_dir, '/leave', {}, LEAVE_TIMEOUT_SECONDS)}"
    except Failure as error:
        return False, f"{'may not have left' if isinstance(error, InDoubt) else 'did not leave'} the cluster: {error}"


def _get(state_dir: Path, target: str) -> bytes | None:
    try:
        code, body = unix_http.request(state_dir / unix_http.CONTROL, "GET", target, timeout_seconds=_ANSWER_SECONDS)
    except (unix_http.NoSocket, unix_http.SocketTimeout):
        return None
    return body if code == 200 else None
