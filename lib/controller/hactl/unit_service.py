"""Stops controllerd on a unit while hactl replaces the data of its state directory.

On a unit, the charm installs a `hactl` that sets two environment variables. They name the unit, and the state
directory of its service. Without them, hactl does not know which service to stop, so the operator must stop it.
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

_ENDINGS = (signal.SIGTERM, signal.SIGHUP)


def uses(directories: Iterable[Path]) -> bool:
    """Return whether this unit's service has one of these state directories."""
    return STATE_DIR in os.environ and Path(os.environ[STATE_DIR]).resolve() in {each.resolve() for each in directories}


@contextmanager
def stopped(directories: Iterable[Path]) -> Iterator[None]:
    """Keep this unit's service stopped during the block, if the service uses one of these state directories.

    During the block, no hook and no reboot starts the service. After the block, this function starts it, unless an
    operator had already stopped it with the action `stop-service`.
    """
    if not uses(directories):
        yield
        return
    state_dir = Path(os.environ[STATE_DIR])
    own_hold = hold.hold(state_dir)
    try:
        with _ending_in_order():
            _systemctl("stop")
            yield
    finally:
        if own_hold:
            _release(state_dir)


def _release(state_dir: Path) -> None:
    """End the hold, and start the service. Ctrl-C takes effect only afterwards."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
    try:
        hold.release(state_dir)
        if not _systemctl("start"):
            output.warn(f"{SERVICE} failed to start: see `journalctl -u {SERVICE}`")
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def next_step() -> str:
    """Return what to type after a repair on this machine."""
    own = os.environ.get(STATE_DIR)
    unit = os.environ.get(UNIT, "")
    if own is None:
        return "start controllerd on this machine, then on the others"
    if hold.is_held(Path(own)):
        return f"controllerd is stopped on purpose; to start it: juju run {unit} start-service"
    return "controllerd has been started"


@contextmanager
def _ending_in_order() -> Iterator[None]:
    """Turn SIGHUP and SIGTERM into SystemExit, so that the caller's `finally` still starts the service again."""

    def end(number: int, _: object) -> None:
        sys.exit(128 + number)

    before = {number: signal.signal(number, end) for number in _ENDINGS}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _systemctl(verb: str) -> bool:
    try:
        return subprocess.run(["systemctl", verb, SERVICE], capture_output=True, check=False).returncode == 0
    except OSError:
        return False
