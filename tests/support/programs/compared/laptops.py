"""Programs on a single machine, where every clock agrees and a cluster may have only one member."""

import threading
import time

from programs.compared import facts

_IS_DUE = "SELECT due_ms <= round((julianday('now') - 2440587.5) * 86400000) FROM job"


def row_is_due_now(connect):
    """A busy thread delays the arrival of the write lock, and with it the leader's time."""

    def compute():
        while not is_over.is_set():
            sum(range(1000))

    def is_missed():
        db.execute("DELETE FROM job")
        db.execute("INSERT INTO job VALUES (?)", [time.time_ns() // 1_000_000])
        (is_due,) = db.execute(_IS_DUE).fetchone()
        db.rollback()
        return not is_due

    db = connect()
    db.executescript("CREATE TABLE job (due_ms)")
    is_over = threading.Event()
    busy_thread = threading.Thread(target=compute)
    busy_thread.start()
    try:
        facts.note_counts("missed rows", [sum(is_missed() for _ in range(20)) for _ in range(3)], slack=2)
    finally:
        is_over.set()
        busy_thread.join()
