"""Tunes a process for the node that runs inside it, and exits the process when the node fails."""

from __future__ import annotations

import contextlib
import gc
import logging
import sys
from collections.abc import Iterator

from dbaccessor.support import exits

log = logging.getLogger(__name__)

# How long a thread may keep the GIL while another waits. Python's default, 5 ms, is too long: with a network latency of
# 10 ms, a leader must send a heartbeat every 15 ms.
_SWITCH_SECONDS = 0.001
# How many new objects trigger a garbage collection. With Python's default, 700, starting 1,000 models causes eight full
# collections of 20 to 150 ms each. With this value, it causes one.
_YOUNG_OBJECTS = 10_000


def prepare() -> None:
    """Let other threads acquire the GIL within a millisecond, and exempt existing objects from garbage collection.

    The node's and the proxy's threads sometimes wait for the GIL. A full collection holds the GIL while it visits every
    object. With all the objects of controllerd, that can take longer than a heartbeat interval.
    """
    sys.setswitchinterval(_SWITCH_SECONDS)
    gc.set_threshold(_YOUNG_OBJECTS, *gc.get_threshold()[1:])
    gc.collect()
    gc.freeze()


@contextlib.contextmanager
def ends_on_error() -> Iterator[None]:
    """If the block raises an exception, log it and exit the process immediately with status 1.

    Put this around a service's `async with DbAccessor(…)`, so that the service manager restarts it. A normal exit would
    wait for every thread, and a thread may be stuck inside libdqlite forever.
    """
    try:
        yield
    except Exception:
        log.critical("this process is exiting because of the following error:", exc_info=True)
        exits.exit_now(1)
