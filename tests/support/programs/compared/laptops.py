"""Programs on a single machine, where every clock agrees and a cluster may have only one member."""

import os
import re
import tempfile
import threading
import time
from pathlib import Path

import dbaccessor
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


def regexp_on_a_single_member(_):
    def count_written_mib():
        before = _written_bytes()
        db.execute("SELECT name FROM tag WHERE name REGEXP '^v'").fetchall()
        return (_written_bytes() - before) >> 20

    with tempfile.TemporaryDirectory() as directory:
        try:
            db = dbaccessor.connect(directory, f"127.80.{os.getpid() % 250}.42", autocommit=True)
            db.create_function("regexp", 2, lambda pattern, text: re.search(pattern, text) is not None)
            db.executescript("CREATE TABLE upload (body); CREATE TABLE tag AS SELECT 'v1' AS name")
            db.executemany("INSERT INTO upload VALUES (randomblob(?))", [[1_000_000]] * 6)
            facts.note_counts("MiB written for each query", [count_written_mib() for _ in range(3)])
        finally:
            dbaccessor.close_all()


def _written_bytes():
    return int(re.search(r"wchar: (\d+)", Path("/proc/self/io").read_text())[1])
