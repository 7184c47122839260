"""Collects what a program sees: results, errors, stored rows and counts."""

import asyncio
import contextlib
import inspect
import json
import os
import re
import socket
import sqlite3
import ssl
import sys
import threading
import zlib

import dbaccessor

_MAX_TEXT = 600
_ADDRESS = re.compile(r"127(\.\d+){3}(:\d+)?")
_OWN_OBJECTS = """
    SELECT type, name FROM sqlite_master WHERE type IN ('table', 'view')
    AND name NOT GLOB 'schema_*' AND name NOT GLOB 'sqlite_*' AND name NOT GLOB 'job_*' AND name != 'fence'
    ORDER BY name
"""

noted = {}
_running = []


def run_all(module, connect):
    """Run each public function on an empty database. It gets `connect`, or a `Database` if it is a coroutine."""
    for name, program in vars(module).items():
        if inspect.isfunction(program) and program.__module__ == module.__name__ and not name.startswith("_"):
            _running[:] = [name]
            if inspect.iscoroutinefunction(program):
                asyncio.run(_run_coroutine(program, connect))
            else:
                _run(program, connect)
            _note_and_drop_tables(connect)


def _run(program, connect):
    def connect_until_the_end(**options):
        return stack.enter_context(contextlib.closing(connect(**options)))

    with contextlib.ExitStack() as stack:
        program(connect_until_the_end)


async def _run_coroutine(program, connect):
    async with await dbaccessor.connect_async(**connect.keywords) as database:
        await program(database)


def _note_and_drop_tables(connect):
    with contextlib.closing(connect()) as db:
        objects = db.execute(_OWN_OBJECTS).fetchall()
        for kind, name in objects:
            if kind == "table":
                note(f"stored in {name}", sorted(map(tuple, db.execute(f"SELECT * FROM {name}")), key=repr))
        for kind, name in objects:
            db.execute(f"DROP {kind} IF EXISTS {name}")
        db.commit()


def arguments():
    """Return the arguments of `connect`, for a further process or `Database`."""
    return json.loads(sys.argv[2])


def note(label, value):
    """Note a value or an exception, which must be the same in all versions."""
    text = _ADDRESS.sub("ADDRESS", _describe(value))
    _store(label, text if len(text) <= _MAX_TEXT else f"{text[:_MAX_TEXT]}… {zlib.crc32(text.encode()):x}")


def note_counts(label, counts, slack=0):
    """Note what several rounds of the same work have cost. A later version may need up to `slack` more."""
    _store(label, {"counts": counts, "slack": slack})


def attempt(label, call, *values):
    """Note the call's result, or its exception."""
    try:
        note(label, call(*values))
    except Exception as error:
        note(label, error)


def _store(label, fact):
    key = f"{_running[0]}: {label}"
    assert key not in noted, key
    noted[key] = fact


def _describe(value):
    """Programs match the texts of SQLite's errors. The library's own advice may be worded anew."""
    if isinstance(value, BaseException):
        is_advice = isinstance(value, sqlite3.NotSupportedError | dbaccessor.dbapi.Unavailable | dbaccessor.NotReady)
        code = getattr(value, "sqlite_errorname", None) or getattr(value, "code", None)
        return type(value).__name__ if is_advice else f"{type(value).__name__} {code}: {value}"
    if isinstance(value, dbaccessor.Result):
        return repr((value.last_insert_id, value.rows_affected, value.returned.columns, list(value.returned.rows)))
    if hasattr(value, "fetchall"):
        return repr((value.fetchall(), value.rowcount, [column[0] for column in value.description or ()]))
    return repr(value)


def ask(action):
    """Have the test look at the cluster, or act on it. Return its answer."""
    print(json.dumps({"ask": action}), flush=True)
    return json.loads(input())


@contextlib.contextmanager
def counting_commits(counts):
    before = ask("count_commits")
    yield
    counts.append(ask("count_commits") - before)


@contextlib.contextmanager
def counting_requests(counts):
    """Count this thread's writes to the network. Requests that are sent together cost one round trip."""

    def send(stream, *rest):
        counts[-1] += threading.get_ident() == thread and stream.family == socket.AF_INET
        return originals[type(stream)](stream, *rest)

    thread = threading.get_ident()
    originals = {kind: kind.send for kind in (socket.socket, ssl.SSLSocket)}
    counts.append(0)
    socket.socket.send = ssl.SSLSocket.send = send
    try:
        yield
    finally:
        socket.socket.send, ssl.SSLSocket.send = originals.values()


def count_connections():
    """Return how many connections this process has to the leader."""
    leader = f"{int.from_bytes(socket.inet_aton(ask('find_leader')), sys.byteorder):08X}:"
    own = set()
    for name in os.listdir("/proc/self/fd"):
        with contextlib.suppress(FileNotFoundError):
            own.add(os.readlink(f"/proc/self/fd/{name}"))
    with open("/proc/net/tcp") as lines:
        return len(own & {f"socket:[{row[9]}]" for row in map(str.split, lines) if row[2].startswith(leader)})
