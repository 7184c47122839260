"""The `dbaccessor ready` command. Health checks run it every few seconds, so it keeps its imports small."""

from __future__ import annotations

from pathlib import Path

import msgspec

from dbaccessor.standalone import member_client
from dbaccessor.standalone.messages import State
from dbaccessor.state import status_socket
from dbaccessor.status import Status
from dbaccessor.support import decoding
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text import standard_output


def check(directory: Path) -> int:
    """Return the exit status: 0 if the member is ready, or else 1, after printing the reason."""
    state = member_client.ask(directory) or _state_from_status(directory)
    if not state.is_ready:
        standard_output.warn(plain(f"dbaccessor: not ready: {state.waits_for}"))
    return 0 if state.is_ready else 1


def _state_from_status(directory: Path) -> State:
    """Query a member that runs inside a program, through `DbAccessor`."""
    try:
        status = decoding.from_json(status_socket.ask(directory), Status)
    except PermissionError:
        return State(waits_for=f"run this command as the user that owns {directory}")
    except (OSError, msgspec.DecodeError):
        return State(waits_for=f"no member is responding in {directory}: `dbaccessor status` shows why")
    return State.of(status)
