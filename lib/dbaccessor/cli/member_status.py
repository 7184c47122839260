"""The `dbaccessor status` command."""

from __future__ import annotations

import contextlib
import datetime
import json
import time
from pathlib import Path
from typing import Any

import msgspec

from dbaccessor.cli import directory_facts, status_view
from dbaccessor.standalone import member_client, sockets
from dbaccessor.state import directory_lock, status_socket
from dbaccessor.status import Status
from dbaccessor.support import decoding
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text import standard_output

_NOT_RUNNING = 5
_WATCH_SECONDS = 1.0


def show(directory: Path, *, as_json: bool, verbose: bool) -> int:
    """Print the member's status, and return the exit status."""
    try:
        document = decoding.from_json(status_socket.ask(directory), dict[str, Any])
        directory_facts.add_to(document, directory)
        status = decoding.convert(document, Status)
    except (OSError, msgspec.DecodeError) as error:
        standard_output.warn(plain(f"dbaccessor: {why_no_answer(directory, error)}"))
        return _NOT_RUNNING
    if as_json:
        standard_output.print_json(json.dumps(document, separators=(",", ":")))
    else:
        lines = status_view.lines(status, datetime.datetime.now(datetime.UTC), verbose, status_view.MEMBER)
        standard_output.print_lines(line.plain for line in lines)
        for folder in document["aside"]:
            standard_output.print_line(f"old data, not in use: {folder['path']} ({folder['bytes'] / 2**20:.1f} MiB)")
    return status_view.NO_QUORUM if status.cluster is None else status_view.exit_code(status)


def watch(directory: Path, *, as_json: bool, verbose: bool) -> int:
    """Print the status every second, until Ctrl-C."""
    with contextlib.suppress(KeyboardInterrupt):
        while True:
            if not as_json:
                standard_output.clear_screen()
                standard_output.print_line(f"{datetime.datetime.now(datetime.UTC):%Y-%m-%d %H:%M:%S} UTC")
            show(directory, as_json=as_json, verbose=verbose)
            standard_output.flush()
            time.sleep(_WATCH_SECONDS)
    return 0


def why_no_answer(directory: Path, error: Exception) -> str:
    if isinstance(error, PermissionError):
        return f"run this command as the user that owns {directory}"
    if not directory.exists():
        return f"no member is running in {directory}, which does not exist: specify the member's state directory"
    state = member_client.ask(directory)  # A member has no status document before it knows its cluster.
    if state is not None and state.waits_for:
        return f"the member in {directory} is running but has no status yet: {state.waits_for}"
    if not directory_lock.is_in_use(directory, sockets.LOCK):
        return f"no member is running in {directory}: start the service"
    if isinstance(error, FileNotFoundError | ConnectionRefusedError):
        return (
            f"a process is using {directory}, but is not listening for commands. If a member is starting or stopping,"
            " or a restore is running, wait. Otherwise the member's sockets have been deleted: restart it"
        )
    if state is not None or not isinstance(error, TimeoutError | BlockingIOError):
        return f"the member in {directory} is running, but the request failed ({error}): try again"
    return (
        f"the member in {directory} is running but not responding: check whether its process is paused or its disk"
        " is hung. If it does not recover, kill it with SIGKILL, and start it again"
    )
