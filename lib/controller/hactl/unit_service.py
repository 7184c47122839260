"""Stops controllerd on a unit while hactl replaces the data in its state directory.

On a unit, the charm installs a `hactl` wrapper that sets two environment variables: the unit's name and its service's
state directory. Without them, hactl does not know which service to stop, so the operator must stop it.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from controller.hactl import output
from controller.unit import hold
from controller.unit.control_client import SERVICE, STATE_DIR, UNIT

_TERMINATION_SIGNALS = (signal.SIGTERM, signal.SIGHUP)


def uses(directories: Iterable[Path]) -> bool:
    """Return whether this unit's service uses one of these state directories."""
    return STATE_DIR in os.environ and Path(os.environ[STATE_DIR]).resolve() in {path.resolve() for path in directories}


@contextmanager
def stopped(directories: Iterable[Path]) -> Iterator[None]:
    """Keep this unit's service stopped during the block, if the service uses one of these state directories.

    During the block, neither a hook nor a reboot starts the service. It is started again afterwards, unless an operator
    had already stopped it with the `stop-service` action.
    """
    if not uses(directories):
        yield
        return
    state_dir = Path(os.environ[STATE_DIR])
    owns_hold = hold.hold(state_dir, is_for_repair=True)
    try:
        with _exit_on_signals():
            _systemctl("stop")
            yield
    finally:
        if owns_hold:
            _release(state_dir)


def _release(state_dir: Path) -> None:
    """Release the hold and start the service. Ctrl-C is deferred until that is done."""
    old_mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
    try:
        hold.release(state_dir)
        if not _systemctl("start"):
            output.warn(f"{SERVICE} failed to start: see `journalctl -u {SERVICE}`")
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, old_mask)


def next_step() -> str:
    """Return the operator's next step after a repair on this machine."""
    state_dir = os.environ.get(STATE_DIR)
    unit = os.environ.get(UNIT, "")
    if state_dir is None:
        return "start controllerd on this machine, then on the others"
    if hold.is_held(Path(state_dir)):
        return f"controllerd is stopped on purpose; to start it: juju run {unit} start-service"
    return "controllerd has been started"


@contextmanager
def _exit_on_signals() -> Iterator[None]:
    """Turn SIGHUP and SIGTERM into SystemExit, so that the caller's `finally` still starts the service again."""

    def handle_signal(number: int, _: object) -> None:
        sys.exit(128 + number)

    old_handlers = {number: signal.signal(number, handle_signal) for number in _TERMINATION_SIGNALS}
    try:
        yield
    finally:
        for number, handler in old_handlers.items():
            signal.signal(number, handler)


def _systemctl(verb: str) -> bool:
    try:
        return subprocess.run(["systemctl", verb, SERVICE], capture_output=True, check=False).returncode == 0
    except OSError:
        return False
