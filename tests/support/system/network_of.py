"""Uses another process's network from a thread that joins its namespace, so no program has to run there."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

_NEW_NETWORK = 0x40000000  # CLONE_NEWNET
_libc = ctypes.CDLL(None, use_errno=True)  # Python 3.11 has no os.setns.

T = TypeVar("T")


def join(process: Path) -> None:
    """Move this thread into the network namespace of the process with this /proc directory."""
    with (process / "ns/net").open() as network:
        if _libc.setns(network.fileno(), _NEW_NETWORK):
            raise OSError(ctypes.get_errno(), f"setns {process}: {os.strerror(ctypes.get_errno())}")


def ask(process: Path, question: Callable[[], T]) -> T:
    """Call the function on a new thread in that network namespace, and return its result."""
    with ThreadPoolExecutor(1, initializer=join, initargs=(process,)) as thread:
        return thread.submit(question).result()
