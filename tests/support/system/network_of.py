"""Uses another process's network from a thread that joins its namespace, so no program has to run there."""

from __future__ import annotations

import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path


def join(process: Path) -> None:
    """Move this thread into the network namespace of the process with this /proc directory."""
    with (process / "ns/net").open() as network:
        os.setns(network, os.CLONE_NEWNET)


def ask[T](process: Path, question: Callable[[], T]) -> T:
    """Call the function on a new thread in that network namespace, and return its result."""
    with ThreadPoolExecutor(1, initializer=join, initargs=(process,)) as thread:
        return thread.submit(question).result()
