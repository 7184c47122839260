"""A program's final writes are stored, as they would be with a plain file. Its log handlers may use the database."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

import pytest

import dbaccessor
from message_facts import has_facts
from plugins import library_version, member_processes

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
# This thread has a connection of its own, and uses none of the other objects.
READER = """
import threading, time

def poll():
    own = sqlite3.connect("app.db")
    own.execute("SELECT 1")
    has_read.set()
    time.sleep(60)

has_read = threading.Event()
threading.Thread(target=poll, daemon=True).start()
has_read.wait()
"""
# The owner of the connection is garbage in a cycle, and younger than the connection.
CYCLE = """
import gc, sys, threading, time
import dbaccessor

class Store:
    def __init__(self, db):
        self.db, self.cycle = db, self
        db.executescript("CREATE TABLE last (what); BEGIN; INSERT INTO last VALUES ('first')")
    def __del__(self):
        self.db.execute("INSERT INTO last VALUES ('last')")
        self.db.commit()

gc.disable()
Store(dbaccessor.connect("data", sys.argv[1]))
threading.Thread(target=time.sleep, args=(60,), daemon=True).start()
"""
# Each thread is in the middle of a transaction, which a finalizer would commit. The first one is on the cluster.
HALFWAY = """
import asyncio, contextlib, sqlite3, sys, threading, time
import dbaccessor

class Store:
    def __init__(self, db):
        self.db = db
    def __enter__(self):
        pass
    def __exit__(self, *_):
        pass
    def __del__(self, is_finalizing=sys.is_finalizing):
        if not is_finalizing():
            print("finalized", file=sys.stderr)
            self.db.commit()

def begin(db):
    db.execute("CREATE TABLE last (what)")
    db.commit()
    db.execute("INSERT INTO last VALUES ('half')")
    halfway.release()

def work(db):
    begin(db)
    time.sleep(60)

def connect():
    return sqlite3.connect(":memory:", check_same_thread=False)

@contextlib.contextmanager
def transaction(db):
    try:
        yield db
    finally:
        print("finalized", file=sys.stderr)
        db.commit()

def in_a_variable():
    store = Store(dbaccessor.connect("data", sys.argv[1]))
    work(store.db)

def in_a_generator():
    with transaction(connect()) as db:
        work(db)

def only_on_the_stack():
    with Store(connect()):
        work(connect())

def in_a_global():
    begin(everywhere.db)
    time.sleep(60)

def in_a_nested_module():
    begin(asyncio.events.store.db)
    time.sleep(60)

def under_a_computed_name():
    globals()["hidden"].db.execute("BEGIN")
    halfway.release()
    time.sleep(60)

async def in_a_task(store):
    begin(store.db)
    await asyncio.sleep(60)

def start(target, *arguments):
    threading.Thread(target=target, args=arguments, daemon=True).start()
    assert halfway.acquire(timeout=40)

halfway = threading.Semaphore(0)
everywhere, sharing, of_task = Store(connect()), Store(connect()), Store(connect())
asyncio.events.store = Store(connect())
for target in in_a_variable, in_a_generator, only_on_the_stack, in_a_global, in_a_nested_module:
    start(target)
if "gevent" not in sys.modules:
    hidden = Store(dbaccessor.connect("data", sys.argv[1]))
    start(under_a_computed_name)
start(work, sharing.db)
loop = asyncio.new_event_loop()
loop.create_task(in_a_task(of_task))
start(loop.run_forever)
"""
GEVENT = "import gevent.monkey; gevent.monkey.patch_all()"
WITHOUT_A_CLUSTER = """
import os, sqlite3, sys
import dbaccessor.sqlite3

class Store:
    db = sqlite3.connect(":memory:")
    def __del__(self, is_finalizing=sys.is_finalizing, write=os.write):
        write(1, b"by Python" if is_finalizing() else b"early")

store = Store()
"""


def stored_by(program, folder):
    """Run a program that starts its own member. Return its stderr, and the rows that it stored."""
    address = f"127.80.{os.getpid() % 250}.31"
    line = [*member_processes.SHELL, sys.executable, "-c", program, address]
    environment = {**os.environ, "PYTHONPATH": LIBRARY}
    done = subprocess.run(line, cwd=folder, env=environment, capture_output=True, text=True, timeout=50, check=True)
    try:
        with contextlib.closing(dbaccessor.connect(folder / "data", address)) as db:
            rows = sorted(what for (what,) in db.execute("SELECT what FROM last"))
            return library_version.without_warning(done.stderr), rows
    finally:
        dbaccessor.close_all()


@pytest.mark.parametrize("thread", ["", READER], ids=["alone", "beside a thread"])
def test_each_write_during_the_exit_is_stored_once(tmp_path, thread):
    errors, rows = stored_by(LAST_WRITES + thread, tmp_path)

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


@pytest.mark.parametrize("head", ["", pytest.param(GEVENT, marks=pytest.mark.long)], ids=["threads", "gevent"])
def test_nothing_that_a_running_thread_uses_is_finalized(tmp_path, head):
    errors, rows = stored_by(head + HALFWAY, tmp_path)

    assert rows == []
    assert "finalized" not in errors
    assert has_facts(errors, "Store", "generator", "join")


def test_garbage_object_commits_its_whole_transaction_while_a_thread_runs(tmp_path):
    errors, rows = stored_by(CYCLE, tmp_path)

    assert not errors and sorted(rows) == ["first", "last"]


def test_nothing_is_finalized_in_a_program_without_a_cluster():
    line = [sys.executable, "-c", WITHOUT_A_CLUSTER]

    assert subprocess.check_output(line, env={**os.environ, "PYTHONPATH": LIBRARY}, timeout=50) == b"by Python"


@pytest.mark.parametrize(
    "call", ["dbaccessor.sqlite3.connect('main', directory='data')", "sqlite3.connect('app.db')", "connect('data')"]
)
def test_a_first_connection_in_a_finalizer_is_refused_with_advice(tmp_path, call):
    program = f"""
import sqlite3, dbaccessor.sqlite3
from dbaccessor import connect
dbaccessor.sqlite3.redirect("app.db", "data")

class Figures:
    def __del__(self):
        {call}

figures = Figures()
"""
    options = {"cwd": tmp_path, "env": {**os.environ, "PYTHONPATH": LIBRARY}, "timeout": 50}

    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True, **options)

    assert has_facts(done.stderr.splitlines()[-1], "connect before", "atexit")


def test_a_finalizer_can_write_to_a_file_that_is_not_redirected(tmp_path):
    """On Debian 13 (`tox -e debian13`), creating a Path in such a finalizer raises ImportError."""
    program = """
import sqlite3, dbaccessor.sqlite3
dbaccessor.sqlite3.redirect("app.db", "data")

class Figures:
    def __del__(self):
        db = sqlite3.connect("local.db")
        db.execute("CREATE TABLE figures (n)")
        db.close()

figures = Figures()
"""
    options = {"cwd": tmp_path, "env": {**os.environ, "PYTHONPATH": LIBRARY}, "timeout": 50}

    subprocess.run([sys.executable, "-c", program], check=True, **options)

    assert b"CREATE TABLE figures" in (tmp_path / "local.db").read_bytes()


def test_a_root_log_handler_can_make_the_first_connection(tmp_path):
    errors, names = stored_by(ROOT_HANDLER, tmp_path)

    assert errors == ""
    assert {"shop", "asyncio"} <= set(names)
