"""The `dbaccessor` command with a short watchdog timeout, and with SQL functions that burn CPU time."""

import itertools
import sys
import time

from dbaccessor.cli import entry_point
from dbaccessor.dqlite import native
from dbaccessor.dqlite.udf_bindings import FUNCTIONS
from dbaccessor.member import watchdog


def burn(cpu_seconds):
    until = time.thread_time() + cpu_seconds
    while time.thread_time() < until:
        pass


def burn_in_node_loop(cpu_seconds, applies_entries):
    """Delay the next opening of a connection, which happens on the thread of the node's loop."""

    guards = type(native.load().guards)
    create_function = FUNCTIONS._create
    openings = guards.openings

    def opening(*arguments):
        FUNCTIONS._create = create_function
        if applies_entries:
            guards.openings = property(lambda _: time.monotonic_ns())
        burn(cpu_seconds)
        guards.openings = openings
        return create_function(*arguments)

    FUNCTIONS._create = opening


if __name__ == "__main__":
    watchdog.MIN_SECONDS = 0.5
    watchdog._SECONDS_PER_GIB = 0
    watchdog._POLL_SECONDS = 0.02
    FUNCTIONS.create_function("hold_gil", 0, lambda: any(itertools.repeat(False)))
    FUNCTIONS.create_function("burn", 1, burn)
    FUNCTIONS.create_function("burn_in_node_loop", 2, burn_in_node_loop)
    sys.exit(entry_point.main(sys.argv[1:]))
