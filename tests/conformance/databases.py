"""Maps each file that another project's tests open, and each ":memory:", to an empty database on the cluster."""

import collections
import contextlib
import itertools
import os
import sqlite3
import weakref
from pathlib import Path

from dbaccessor import sqlite3 as stand_in
from dbaccessor.sql.tokens import quoted
from dbaccessor.sqlite3 import files

standard_connect = sqlite3.connect


class Databases:
    """The databases of one run. `member` has the arguments of a member."""

    def __init__(self, member):
        self._member = member
        self._numbers = itertools.count()
        self._names = {}  # The database of each file.
        self._connections = collections.defaultdict(weakref.WeakSet)  # For each database that is in use.
        self._unused = []

    def connect(self, database, *arguments, **keywords):
        real_path, is_read_only, _ = files.parse(database)
        path = Path(real_path) if real_path else None
        key = path or (database if "cache=shared" in str(database) else object())
        if path and not path.exists():
            self._names.pop(key, None)
            standard_connect(database, uri=True).close()  # This leaves an empty file, so that a test can delete it.
        if key not in self._names:
            self._names[key] = self._empty_database()
        connection = stand_in.connect(self._names[key], *arguments, **keywords, **self._member)
        self._connections[self._names[key]].add(connection)
        if is_read_only:
            stand_in.Connection.execute(connection, "PRAGMA query_only = ON")
        return connection

    def free_closed(self):
        """Free the databases that are closed. Only a file in the working directory outlasts its test."""
        for key, name in list(self._names.items()):
            is_kept = isinstance(key, Path) and key.parent == Path.cwd()
            if not is_kept and self._is_closed(name):
                del self._names[key]
        for name in self._connections.keys() - self._names.values():
            if self._is_closed(name):
                del self._connections[name]
                self._unused.append(name)

    def abandon_all(self):
        """Free all databases. A test may have left its transaction open."""
        for connection in itertools.chain.from_iterable(self._connections.values()):
            if hasattr(connection, "_session"):
                connection._session.abandon()
        self._unused += self._connections
        self._connections.clear()
        for key in self._names:
            if isinstance(key, Path) and key.is_file():
                key.unlink()
        self._names.clear()

    def _is_closed(self, name):
        return all(connection._closed for connection in self._connections[name])

    def _empty_database(self):
        """Return the name of an empty database. Emptying one is cheaper than creating one, and keeps members small."""
        while self._unused:
            name = self._unused.pop()
            with contextlib.suppress(sqlite3.Error), contextlib.closing(stand_in.connect(name, **self._member)) as db:
                objects = db.execute("SELECT type, name FROM sqlite_master WHERE type IN ('table', 'view')").fetchall()
                drops = "".join(f"DROP {kind} IF EXISTS {quoted(table)};" for kind, table in objects)
                db.executescript(f"BEGIN; {drops} PRAGMA user_version = 0; PRAGMA application_id = 0; COMMIT")
                if not db.execute("SELECT 1 FROM sqlite_master").fetchall():
                    return name
        return f"test-{os.getpid()}-{next(self._numbers)}"
