"""Makes the same calls on sqlite3 and on our drop-in replacement, and reports every observable difference."""

import contextlib
import sqlite3
from dataclasses import dataclass

from dbaccessor import sqlite3 as stand_in
from dbaccessor.dbapi.counters import LastRowid
from dbaccessor.dqlite.protocol.results import Result

SCHEMA = """
CREATE TABLE item (id INTEGER PRIMARY KEY, name UNIQUE, size INTEGER NOT NULL DEFAULT 1 CHECK (size < 9));
CREATE TABLE part (id INTEGER PRIMARY KEY AUTOINCREMENT, item REFERENCES item DEFERRABLE INITIALLY DEFERRED);
CREATE TABLE tag (name TEXT PRIMARY KEY, item REFERENCES item ON DELETE CASCADE) WITHOUT ROWID;
INSERT INTO item (name) VALUES ('a'), ('b');
INSERT INTO tag VALUES ('a', 1);
PRAGMA user_version = 0;
"""
_OBJECTS = "SELECT type, name FROM sqlite_schema WHERE type IN ('table', 'view') AND name NOT LIKE 'sqlite%'"
_CONTENT = """
SELECT id, name, size FROM item UNION ALL SELECT id, item, 'part' FROM part UNION ALL SELECT name, item, 'tag' FROM tag
UNION ALL SELECT type, name, sql FROM sqlite_schema ORDER BY 1, 2, 3
"""
_ATTRIBUTES = ("db.in_transaction", "db.isolation_level", "cursor.description", "cursor.rowcount", "cursor.lastrowid")
_COUNTERS = "[*sqlite3.Cursor(db).execute('SELECT last_insert_rowid(), changes()')]"


@dataclass(frozen=True)
class Mismatch:
    """A call and everything observed after it on both sides. `aspect` is one observation that differs."""

    call: str
    aspect: str
    theirs: dict
    ours: dict

    def __str__(self):
        return f"{self.call}: {self.aspect} differs\nsqlite3:  {self.theirs}\nstand-in: {self.ours}"


class Side:
    """Two connections of one module to one database, and a third one that observes what is committed."""

    def __init__(self, module, options, **place):
        self._module = module
        self.observer = module.connect(**place, isolation_level=None)
        drops = "".join(f'DROP {kind} "{name}";' for kind, name in self.observer.execute(_OBJECTS))
        self.observer.executescript(f"PRAGMA journal_mode = WAL; BEGIN; {drops} {SCHEMA} COMMIT")
        self.observer.execute("PRAGMA busy_timeout = 0")
        self.connections = [module.connect(**place, timeout=0, **each) for each in options]
        self._names = [
            {"sqlite3": module, "db": db, "other": other, "cursor": db.cursor(), "block": _block, "place": place}
            for db, other in zip(self.connections, reversed(self.connections), strict=True)
        ]
        self._version = self._read_version()

    def observe(self, number, call):
        """Evaluate `call` with the connection of this number as `db`."""
        names = self._names[number]
        changes_before = _evaluate("db.total_changes", names)
        seen = {"result": _evaluate(call, names)}
        seen |= {attribute: _evaluate(attribute, names) for attribute in _ATTRIBUTES}
        seen["new changes"] = _evaluate(f"db.total_changes - int({changes_before!r})", names)
        seen["counters"] = _evaluate(_COUNTERS, names)
        seen["content"] = _evaluate(f"db.execute({_CONTENT!r}).fetchall()", names | {"db": self.observer})
        seen["is locked"] = self.is_locked()
        version = self._read_version()
        seen["has committed"] = version != self._version
        self._version = version
        return seen

    def is_locked(self):
        try:
            self.observer.executescript("BEGIN IMMEDIATE; ROLLBACK")
        except self._module.OperationalError:
            return True
        return False

    def close(self):
        for names in self._names:
            names.clear()  # sqlite3 keeps its locks while a cursor has an unfinished statement.
        for connection in [*self.connections, self.observer]:
            connection.close()

    def _read_version(self):
        return self.observer.execute("PRAGMA data_version").fetchall()


class Twins(contextlib.ExitStack):
    """Both sides, each with the same new database. `options` has the arguments of the two connections."""

    def __init__(self, file, cluster, options=({}, {}), reference=sqlite3):
        super().__init__()
        self._reference = reference
        self.theirs = self.enter_context(contextlib.closing(Side(reference, options, database=file)))
        self.ours = self.enter_context(contextlib.closing(Side(stand_in, options, **cluster)))

    def call(self, number, call):
        """Return the mismatches after a call, which is a Python expression or a function that takes the same names."""
        theirs = self.theirs.observe(number, call)
        ours = self.ours.observe(number, call)
        return [
            Mismatch(getattr(call, "__name__", call), aspect, theirs, ours)
            for aspect in theirs
            if theirs[aspect] != ours[aspect]
        ]

    def copy_counters(self, number):
        """Copy sqlite3's counters to our side, so that the comparison can continue after a known difference."""
        ((rowid, changes),) = eval(_COUNTERS, {"sqlite3": self._reference, "db": self.theirs.connections[number]})
        ours = self.ours.connections[number]
        ours._transactions.counters.last_rowid = LastRowid(Result(rowid, 1))
        ours._transactions.counters.changes = changes
        ours._transactions.counters._unknown.clear()
        ours._transactions._record.has_inserted = False


def _block(db, sql):
    with db:
        return db.execute(sql).fetchall()


def _evaluate(expression, names):
    """Return the value or the error as a string, which unlike `==` distinguishes 1 from 1.0."""
    module = names["sqlite3"]
    try:
        return repr(_plain(module, expression(**names) if callable(expression) else eval(expression, names)))
    except (module.Error, ArithmeticError, LookupError, TypeError, ValueError) as error:
        code = getattr(error, "sqlite_errorcode", 0)
        return f"raises {type(error).__name__}: {error}" + (f" [{code} {error.sqlite_errorname}]" if code else "")


def _plain(module, value):
    if isinstance(value, module.Row):
        return "Row", value.keys(), tuple(value)
    if isinstance(value, module.Cursor):
        return "Cursor"
    return [_plain(module, each) for each in value] if type(value) is list else value
