"""Uses the network of another process from here: a thread that joins its namespace needs no program there."""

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
    """Let this thread open its sockets where the process of this folder in /proc has its own."""
    with (process / "ns/net").open() as network:
        if _libc.setns(network.fileno(), _NEW_NETWORK):
            raise OSError(ctypes.get_errno(), f"setns {process}: {os.strerror(ctypes.get_errno())}")


def ask(process: Path, question: Callable[[], T]) -> T:
    """Return what the function returns in a thread of its own that has joined."""
    with ThreadPoolExecutor(1, initializer=join, initargs=(process,)) as thread:
        return thread.submit(question).result()
