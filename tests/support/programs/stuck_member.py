"""`dbaccessor serve` with an impatient watchdog, and with SQL functions that make it burn CPU time."""

import itertools
import sys
import time

from dbaccessor.cli import entry_point
from dbaccessor.dqlite.udf_bindings import FUNCTIONS
from dbaccessor.dqlite.workarounds.client_connections import CONNECTIONS
from dbaccessor.member import watchdog


def burn(cpu_seconds, step=lambda: None):
    until = time.thread_time() + cpu_seconds
    while time.thread_time() < until:
        step()


def burn_in_node_loop(cpu_seconds, applies_entries):
    """Delay the next opening of a connection, which happens on the thread of the node's loop."""

    def opening(db):
        del CONNECTIONS.note_opening
        burn(cpu_seconds, lambda: applies_entries and CONNECTIONS.note_opening(db))

    CONNECTIONS.note_opening = opening


if __name__ == "__main__":
    watchdog.MIN_SECONDS = 0.5
    watchdog._SECONDS_PER_GIB = 0
    watchdog._POLL_SECONDS = 0.02
    FUNCTIONS.create_function("hold_gil", 0, lambda: any(itertools.repeat(False)))
    FUNCTIONS.create_function("burn", 1, burn)
    FUNCTIONS.create_function("burn_in_node_loop", 2, burn_in_node_loop)
    sys.exit(entry_point.main(["serve", *sys.argv[1:]]))
