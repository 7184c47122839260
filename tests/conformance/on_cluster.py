"""A plugin for pytest that runs another project's tests on `dbaccessor.sqlite3`.

The tests choose their files at random, and most use ":memory:". So this sends every database to the cluster, which
`redirect` never does. MEMBER has the member's arguments as JSON, and SUITE names a section of exclusions.toml.
"""

import collections
import contextlib
import fnmatch
import itertools
import json
import os
import sqlite3
import sys
import tomllib
import weakref
from pathlib import Path

import hypothesis
import pytest

from dbaccessor import sqlite3 as stand_in
from dbaccessor.sql.tokens import quoted
from dbaccessor.sqlite3 import files

MEMBER = json.loads(os.environ["MEMBER"])
EXCLUDED = tomllib.loads(Path(__file__).with_name("exclusions.toml").read_text())[os.environ["SUITE"]]

_standard_connect = sqlite3.connect
_numbers = itertools.count()
_names = {}  # The database of each file.
_connections = collections.defaultdict(weakref.WeakSet)  # For each database that is in use.
_unused = []


def connect(database, *arguments, **keywords):
    if sys._getframe(1).f_globals["__name__"].startswith("dbaccessor."):
        return _standard_connect(database, *arguments, **keywords)
    path, is_read_only, _ = files.parse(database)
    key = path or (database if "cache=shared" in str(database) else object())
    if path and not path.exists():
        _names.pop(key, None)
        _standard_connect(database, uri=True).close()  # This leaves an empty file, so that a test can delete it.
    if key not in _names:
        _names[key] = _empty_database()
    connection = stand_in.connect(_names[key], *arguments, **keywords, **MEMBER)
    _connections[_names[key]].add(connection)
    if is_read_only:
        stand_in.Connection.execute(connection, "PRAGMA query_only = ON")
    return connection


def _empty_database():
    """Return the name of an empty database. Emptying one is cheaper than creating one, and keeps the members small."""
    while _unused:
        name = _unused.pop()
        with contextlib.suppress(sqlite3.Error), contextlib.closing(stand_in.connect(name, **MEMBER)) as db:
            found = db.execute("SELECT type, name FROM sqlite_master WHERE type IN ('table', 'view')").fetchall()
            drops = "".join(f"DROP {kind} IF EXISTS {quoted(table)};" for kind, table in found)
            db.executescript(f"BEGIN; {drops} PRAGMA user_version = 0; PRAGMA application_id = 0; COMMIT")
            if not db.execute("SELECT 1 FROM sqlite_master").fetchall():
                return name
    return f"test-{os.getpid()}-{next(_numbers)}"


def pytest_runtest_logfinish():
    """Free the databases that are closed. Only a file in the working directory outlasts its test."""
    for key, name in list(_names.items()):
        is_kept = isinstance(key, Path) and key.parent == Path.cwd()
        if not is_kept and all(connection._closed for connection in _connections[name]):
            del _names[key]
    for name in _connections.keys() - _names.values():
        if all(connection._closed for connection in _connections[name]):
            del _connections[name]
            _unused.append(name)


def pytest_collection_modifyitems(items):
    """Each excluded test must fail, so that the list never outlives its reasons."""
    for item, (row, patterns) in itertools.product(items, EXCLUDED.items()):
        name = item.nodeid.partition("[")[0]
        if any(fnmatch.fnmatchcase(name, f"*[/:]{pattern}") for pattern in patterns.split()):
            is_random = hypothesis.is_hypothesis_test(item.obj)
            item.add_marker(pytest.mark.xfail(reason=row, strict=not is_random))


def pytest_terminal_summary(terminalreporter):
    rows = collections.Counter(report.wasxfail for report in terminalreporter.stats.get("xfailed", ()))
    terminalreporter.write_line(f"excluded: {dict(rows.most_common())}")


hypothesis.settings.register_profile("cluster", deadline=None, derandomize=True, max_examples=20)
hypothesis.settings.load_profile("cluster")
sqlite3.connect = sqlite3.dbapi2.connect = connect
