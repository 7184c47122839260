"""A client of the local controllerd, for hactl and the charm. Errors become a Failure with a reason and a remedy."""

from __future__ import annotations

import os
import time
from pathlib import Path

import msgspec

from controller.unit import unix_http
from controller.unit.failure import NO_QUORUM, REFUSED, UNREACHABLE, USAGE, Failure, InDoubt
from controller.unit.unix_http import ConnectionLost, NoSocket, SocketTimeout
from dbaccessor import conf
from dbaccessor.cli import interrupts
from dbaccessor.state import directory_lock
from dbaccessor.status import SCHEMA, Status, without_node_ids
from dbaccessor.support import decoding

SERVICE = "ha-controller"
# The environment variables that the charm's `hactl` sets.
STATE_DIR = "HA_CONTROLLER_STATE_DIR"
UNIT = "HA_CONTROLLER_UNIT"

# How long controllerd may take to get a response from the database. It waits up to 20 s for the leader.
DATABASE_SECONDS = 25.0
REBUILD_SECONDS = 70.0
_SWITCHOVER_SECONDS = 20.0
# How long `post` keeps retrying. After a restart, controllerd's workers may take this long to respond.
_RETRY_SECONDS = 10.0
_RETRY_INTERVAL_SECONDS = 0.2


class Refused(msgspec.Struct, frozen=True):
    """The body of an error response. `error` names the kind of the error (`controller.controllerd.control.routes`)."""

    reason: str
    error: str = ""


class _Outcome(msgspec.Struct, frozen=True):
    reason: str = ""
    done: bool = False
    left: bool = False  # POST /leave returns this instead of `done`.


class AfterDoubt(InDoubt):
    """controllerd rejected a retry after an attempt with an unknown outcome. That attempt may have succeeded."""


def ask(
    state_dir: Path,
    method: str,
    target: str,
    document: object = None,
    timeout_seconds: float = 5.0,
    *,
    instead: str = "",
    changes: bool = False,
) -> bytes:
    """Send a request to controllerd, and return the response body. Raises Failure.

    `instead` is a sentence for the Failure that suggests an alternative for users without root or without a local
    controller. If the request `changes` something, a lost response is reported as an unknown outcome.
    """
    path = state_dir / unix_http.CONTROL
    body = b"" if document is None else _encode(document)
    if changes:
        interrupts.defer()
    try:
        status, response = unix_http.request(path, method, target, body, timeout_seconds)
    except (NoSocket, SocketTimeout) as error:
        if changes and error.sent:
            raise InDoubt(str(error)) from error
        raise unreachable(path, error, instead) from error
    if status != 200:
        raise refusal(status, response)
    return response


def get[T](state_dir: Path, target: str, kind: type[T], timeout_seconds: float = DATABASE_SECONDS) -> T:
    return decoded(ask(state_dir, "GET", target, None, timeout_seconds), kind)


def post[T](
    state_dir: Path, target: str, document: object, kind: type[T], timeout_seconds: float = DATABASE_SECONDS
) -> T:
    """Post an idempotent request, and return the response as `kind`. Retry while the outcome is unknown.

    Raises Failure, or its subclass AfterDoubt if a retry was rejected.
    """
    path = state_dir / unix_http.CONTROL
    body = _encode(document)
    first_error = ""
    deadline = 0.0
    interrupts.defer()
    while True:
        try:
            status, response = unix_http.request(path, "POST", target, body, timeout_seconds)
        except (NoSocket, SocketTimeout) as error:
            if not first_error and not error.sent:
                raise unreachable(path, error) from error
            if not first_error and not isinstance(error, ConnectionLost):
                raise InDoubt(str(error)) from error
            latest_error = str(error)
        else:
            if status == 200:
                return decoded(response, kind)
            # Retry after 409 (outcome unknown). On a retry, 503 (not done) is not final either, because an earlier
            # attempt may still have succeeded.
            if status != 409 and not (first_error and status == 503):
                if first_error:
                    raise AfterDoubt(f"{first_error}; on retry: {refused(response).reason}")
                raise refusal(status, response)
            latest_error = refused(response).reason
            if first_error and refused(response).error == "NoQuorum":
                raise InDoubt(latest_error)
        if not first_error:
            first_error = latest_error
            deadline = time.monotonic() + _RETRY_SECONDS
            continue
        if time.monotonic() >= deadline:
            raise InDoubt(f"{first_error}; on retry: {latest_error}")
        time.sleep(_RETRY_INTERVAL_SECONDS)


def command(state_dir: Path, target: str, document: object, timeout_seconds: float) -> str:
    """Send the node a command, such as POST /leave, and return its description of the result. Raises Failure."""
    response = ask(state_dir, "POST", target, document, timeout_seconds, changes=True)
    try:
        outcome = decoding.from_json(response, _Outcome)
    except msgspec.DecodeError as error:
        raise InDoubt(f"cannot parse controllerd's response: {error}") from error
    if not (outcome.done or outcome.left):
        raise Failure(without_node_ids(outcome.reason))
    return without_node_ids(outcome.reason)


def switch_over(state_dir: Path, target: str | None) -> str:
    """Transfer leadership to another controller, and return a message that names the new leader. Raises Failure."""
    return command(state_dir, "/switchover", {"to": target}, _SWITCHOVER_SECONDS)


def _encode(document: object) -> bytes:
    try:
        return msgspec.json.encode(document)
    except UnicodeEncodeError:
        raise Failure("an argument is not valid UTF-8: save its file as UTF-8", USAGE) from None


def decoded[T](answer: bytes, kind: type[T]) -> T:
    try:
        return decoding.from_json(answer, kind)
    except msgspec.DecodeError as error:
        raise Failure(
            f"controllerd sent an unexpected response, possibly because it is a different version: {error}"
        ) from error


def parse_status(body: bytes) -> Status:
    """Return the status in `body`. Unknown keys are ignored. Raises Failure."""
    status = decoded(body, Status)
    if status.schema > SCHEMA:
        raise Failure(f"controllerd's status has schema {status.schema}, but this hactl only supports up to {SCHEMA}")
    return status


def refusal(status: int, answer: bytes) -> Failure:
    """Convert an error response to a Failure."""
    reason = refused(answer).reason
    match refused(answer).error:
        case "NoQuorum":
            return Failure(f"not done: {reason}", NO_QUORUM)
        case "NotReady" | "NotLeader":
            return Failure(f"not done: {reason}; run `hactl status` for advice", NO_QUORUM)
        case "Overloaded":
            return Failure(f"not done, because the database is overloaded: {reason}; try again later")
        case "Indefinite":
            return InDoubt(reason)
        case "Refused" | "ConstraintFailed" | "NoDatabase":
            return Failure(reason)
        case other:
            return Failure(f"controllerd returned {other or status}: {reason}")


def refused(answer: bytes) -> Refused:
    """Return the content of an error response. If the response is not JSON, its whole text is the reason."""
    try:
        return decoding.from_json(answer, Refused)
    except msgspec.DecodeError:
        return Refused(answer.decode(errors="replace").strip())


def unreachable(path: Path, error: NoSocket | SocketTimeout, instead: str = "") -> Failure:
    """Return the Failure for a socket on which controllerd does not respond. `instead` is the same as for `ask`."""
    instead = f". {instead}" if instead else ""
    if isinstance(error.__cause__, PermissionError):
        return Failure(f"only root can connect to controllerd ({path}): run this command with sudo{instead}", REFUSED)
    restart = f"run systemctl restart {SERVICE}"
    if isinstance(error, SocketTimeout):
        message = f"controllerd is running but not responding ({error})"
        return Failure(f"{message}: check journalctl -u {SERVICE}, and if this persists, {restart}", UNREACHABLE)
    if isinstance(error, ConnectionLost):
        return Failure(f"{error}; check journalctl -u {SERVICE}", UNREACHABLE)
    if directory_lock.is_in_use(path.parent):
        message = f"a process is using {path.parent}, but is not listening on {path.name}"
        causes = "If controllerd is starting or stopping, or a recovery is running, wait"
        return Failure(f"{message}. {causes}. Otherwise the socket has been deleted: {restart}", UNREACHABLE)
    if (unit := _unit_of(path.parent)) and not _has_files(path.parent):
        message = f"the charm has not started controllerd on {unit} yet"
        return Failure(f"{message}: `juju status {unit}` shows what the unit needs", UNREACHABLE)
    if is_controller(path.parent):
        message = f"controllerd is not running on this machine (no {path}); check the service with systemctl status"
        return Failure(f"{message} {SERVICE}", UNREACHABLE)
    message = f"there is no controller on this machine (no {path}): run this command as root on a controller machine"
    return Failure(f"{message}{instead}", UNREACHABLE)


def is_controller(state_dir: Path) -> bool:
    """Return whether this is a controller's machine. Raises PermissionError if this user may not read `state_dir`.

    A unit of the charm counts even before its controllerd has started.
    """
    return _has_files(state_dir) or _unit_of(state_dir) is not None


def _unit_of(state_dir: Path) -> str | None:
    """Return the unit that has this state directory, if this process is that unit's `hactl`."""
    return os.environ.get(UNIT) if os.environ.get(STATE_DIR) == str(state_dir) else None


def _has_files(state_dir: Path) -> bool:
    """Return whether controllerd has files here. A stopped one leaves its lock and controller.conf, but no socket."""
    return any((state_dir / name).exists() for name in (unix_http.CONTROL, directory_lock.LOCK, conf.FILE_NAME))
