"""A program's last writes are stored, as they would be in a file. Its log handlers may use the database."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

import dbaccessor
from plugins import member_processes

LIBRARY = str(Path(dbaccessor.__file__).parents[1])
LAST_WRITES = """
import asyncio, atexit, io, logging.handlers, sqlite3, sys, weakref

def store(what):
    with sqlite3.connect("app.db") as db:
        db.execute("INSERT INTO last VALUES (?)", (what,))
    db.close()

atexit.register(store, "atexit")
weakref.finalize(store, store, "weakref")

class Table(logging.Handler):
    def emit(self, record):
        with closing.db:
            closing.db.execute("INSERT INTO last VALUES (?)", (record.getMessage(),))

logging.getLogger("shop").addHandler(logging.handlers.MemoryHandler(9, target=Table()))
logging.getLogger("shop").warning("buffered log")

import dbaccessor.sqlite3
dbaccessor.sqlite3.redirect("app.db", "data", sys.argv[1])

class Closing:
    def __init__(self):
        self.db = sqlite3.connect("app.db")
    def __del__(self):
        self.db.close()

class Owner:
    def __del__(self):
        self.closing.db.execute("INSERT INTO last VALUES ('owner')")
        self.closing.db.commit()

class Connecting:
    def __del__(self):
        store("new connection")

class Unrelated:
    def __del__(self, is_finalizing=sys.is_finalizing, write=__import__("os").write):
        if not is_finalizing():
            write(2, b"an object without a database was finalized early")

def sink():
    db = sqlite3.connect("app.db")
    try:
        yield
    finally:
        db.execute("INSERT INTO last VALUES ('generator')")
        db.commit()

class Stream(io.RawIOBase):
    def close(self):
        store("stream")
        super().close()

class Output:
    closed = False
    pending = ["stdout"]
    def flush(self):
        while self.pending:
            store(self.pending.pop())

class Pool:
    def __init__(self):
        self.connections = [sqlite3.connect("app.db")]
    def __del__(self):
        self.connections[0].close()

class PoolUser:
    def __init__(self):
        self.pool = Pool()
        self.db = self.pool.connections[0]
    def __del__(self):
        with self.db:
            self.db.execute("INSERT INTO last VALUES ('pool')")

async def store_with_asyncio():
    db = await dbaccessor.connect_async("data", sys.argv[1])
    await db.execute("INSERT INTO last VALUES ('asyncio')")
    await db.read("SELECT * FROM last")

atexit.register(lambda: asyncio.run(store_with_asyncio()))
sys.stdout = Output()
unfinished = sink()
next(unfinished)
closing = Closing()
closing.db.execute("CREATE TABLE last (what)")
owner = Owner()
owner.closing = closing
owner.cycle = owner
others = Connecting(), Unrelated(), Stream(), PoolUser()
"""
ROOT_HANDLER = """
import logging, sys
import dbaccessor

class Table(logging.Handler):
    db = None
    def emit(self, record):
        if self.db is None:
            self.db = dbaccessor.connect("data", sys.argv[1], autocommit=True)
            self.db.execute("CREATE TABLE last (what)")
        self.db.execute("INSERT INTO last VALUES (?)", (record.name,))

logging.basicConfig(level=logging.DEBUG, handlers=[Table()])
logging.getLogger("shop").info("first")
"""


def stored_by(program, folder):
    """Run a program that starts its own member. Return its error output, and the rows that it has stored."""
    address = f"127.80.{os.getpid() % 250}.31"
    line = [*member_processes.SHELL, sys.executable, "-c", program, address]
    environment = {**os.environ, "PYTHONPATH": LIBRARY}
    done = subprocess.run(line, cwd=folder, env=environment, capture_output=True, text=True, timeout=50, check=True)
    try:
        with contextlib.closing(dbaccessor.connect(folder / "data", address)) as db:
            return done.stderr, sorted(what for (what,) in db.execute("SELECT what FROM last"))
    finally:
        dbaccessor.close_all()


def test_each_write_during_the_exit_is_stored_once(tmp_path):
    errors, rows = stored_by(LAST_WRITES, tmp_path)

    # Early releases of Python 3.12 refuse the thread with which `asyncio.run` ends. Its write is stored by then.
    lacks_a_thread = sys.version_info[:2] == (3, 12) and "shutdown_default_executor" in errors
    assert errors == "" or (lacks_a_thread and errors.count("Traceback") == 1)
    assert rows == [
        "asyncio",
        "atexit",
        "buffered log",
        "generator",
        "new connection",
        "owner",
        "pool",
        "stdout",
        "stream",
        "weakref",
    ]


def test_a_root_log_handler_can_make_the_first_connection(tmp_path):
    errors, names = stored_by(ROOT_HANDLER, tmp_path)

    assert errors == ""
    assert {"shop", "asyncio"} <= set(names)
