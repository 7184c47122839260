"""Programs that end with work in progress. Each is a process of its own, and writes to the table `t` through `db`."""

import contextlib
import sqlite3
import subprocess
import sys
import textwrap

from programs.compared import facts

_HEAD = """
import atexit, contextlib, logging, os, sqlite3, sys, threading, time, weakref
import dbaccessor.sqlite3

{redirect}
db = sqlite3.connect("{path}", check_same_thread=False, isolation_level=None)
db.execute("CREATE TABLE IF NOT EXISTS t (a)")

def write(value):
    db.execute("INSERT INTO t VALUES (?)", [value])
"""
_HALFWAY = {
    "a daemon thread's object commits in __del__": """
        class Bank:
            def transfer(self):
                db.execute("BEGIN")
                write("half")
                is_halfway.set()
                time.sleep(600)

            def __del__(self):
                db.commit()

        is_halfway = threading.Event()
        threading.Thread(target=lambda: Bank().transfer(), daemon=True).start()
        is_halfway.wait()
    """,
    "a daemon thread's context manager commits in finally": """
        @contextlib.contextmanager
        def transaction():
            db.execute("BEGIN")
            try:
                yield
            finally:
                db.commit()

        def transfer():
            with transaction():
                write("half")
                is_halfway.set()
                time.sleep(600)

        is_halfway = threading.Event()
        threading.Thread(target=transfer, daemon=True).start()
        is_halfway.wait()
    """,
    "an open transaction": "write('whole'); db.execute('BEGIN'); write('half'); sys.exit(3)",
}
_BUFFER = """
        class Buffer:
            def __del__(self):
                write("last")

        buffer = Buffer()
"""
_LAST_WRITES = {
    "atexit": "db.execute('BEGIN'); write('first'); atexit.register(db.commit); atexit.register(write, 'last')",
    "weakref.finalize": "weakref.finalize(write, write, 'last')",
    "a thread": "threading.Thread(target=lambda: (threading.main_thread().join(), write('last'))).start()",
    "__del__": _BUFFER,
    "__del__ beside an idle daemon thread": f"""{_BUFFER}
        threading.Thread(target=time.sleep, args=[600], daemon=True).start()
    """,
    "a generator": """
        def rows():
            try:
                yield
            finally:
                write("last")

        next(unfinished := rows())
    """,
    "a log handler": """
        class Handler(logging.Handler):
            def close(self):
                write("last")

        logging.getLogger("program").addHandler(Handler())
    """,
    "the parent of a fork": """
        db.execute("BEGIN")
        write("first")
        if not os.fork():
            sys.exit()
        os.wait()
        write("last")
        db.commit()
    """,
}


def _play(programs, db, path, redirect):
    for name, text in programs.items():
        program = _HEAD.format(redirect=redirect, path=path) + textwrap.dedent(text)
        status = subprocess.run([sys.executable, "-c", program], timeout=100, check=False).returncode
        facts.note(name, (status, db.execute("SELECT a FROM t").fetchall()))
        db.executescript("DROP TABLE t")


def on_the_cluster(connect):
    redirect = f"dbaccessor.sqlite3.redirect('redirected.db', **{facts.arguments()})"
    _play(_HALFWAY | _LAST_WRITES, connect(), "redirected.db", redirect)


def first_connection_in_a_finalizer(connect):
    db = connect()
    db.executescript("CREATE TABLE figure (n)")
    program = textwrap.dedent(f"""
        import dbaccessor.sqlite3 as sqlite3

        class Figures:
            def __del__(self):
                db = sqlite3.connect("main", **{facts.arguments()})
                db.execute("INSERT INTO figure VALUES (7)")
                db.commit()
                db.close()

        figures = Figures()
    """)
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=100, check=False)
    is_stored = bool(db.execute("SELECT n FROM figure").fetchall())
    is_explained = "connect" in done.stderr.strip().rpartition("\n")[2]
    facts.note("stores its row, or explains why not", is_stored or is_explained)
    db.executescript("DROP TABLE figure")


def in_a_plain_file(_):
    with contextlib.closing(sqlite3.connect("plain.db")) as db:
        _play(_HALFWAY, db, "plain.db", "")
