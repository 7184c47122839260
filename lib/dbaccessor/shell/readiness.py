"""`dbaccessor ready`. A health check runs it every few seconds, so it imports little."""

from __future__ import annotations

import sys
from pathlib import Path

import msgspec

from dbaccessor import decoding
from dbaccessor.embedded import asking
from dbaccessor.embedded.messages import State
from dbaccessor.member.reporting import statussocket
from dbaccessor.plaintext import plain
from dbaccessor.status import Status


def check(directory: Path) -> int:
    """Return the exit status."""
    state = asking.ask(directory) or _state_from_status(directory)
    if not state.is_ready:
        print(plain(f"dbaccessor: not ready: {state.waits_for}"), file=sys.stderr)
    return 0 if state.is_ready else 1


def _state_from_status(directory: Path) -> State:
    """Ask a member that runs inside a program: by `DbAccessor`, or by `connect` of version 0.3.0."""
    try:
        status = decoding.from_json(statussocket.ask(directory), Status)
    except PermissionError:
        return State(waits_for=f"run this as the user that owns {directory}")
    except (OSError, msgspec.DecodeError):
        return State(waits_for=f"no member answers in {directory}")
    return State.of(status)
