"""Runs the same random transactions on sqlite3 and on a cluster, with a schema that has non-deterministic values.

Every deterministic value must equal sqlite3's. A non-deterministic value must never change once it has been seen: in
RETURNING, in `lastrowid`, in a query in its transaction, or by other connections after the commit.
"""

import asyncio
import collections
import contextlib
import random
import re

import dbaccessor
from dbaccessor import sqlite3 as stand_in
from models import transaction_sql
from models.transaction_sql import Step

MEMBERS_ZONE = "FAR+05:43"
_OBJECTS = """
    SELECT type, name FROM sqlite_schema WHERE type IN ('table', 'view')
    AND name NOT LIKE 'sqlite%' AND name NOT LIKE 'search!_%' ESCAPE '!'
"""
_BEGINNINGS = ("BEGIN", "BEGIN IMMEDIATE", "SAVEPOINT outermost", "a write")
_SHOWN_STEPS = 40
_WRITE = re.compile(r"\b(INSERT|UPDATE|DELETE|REPLACE)\b")


async def _start_watches(arguments):
    """Start watches. Their triggers remain, and give each change a random tag."""
    async with await dbaccessor.connect_async(**arguments) as database:
        for table in ("item", "tag", "default_instant"):
            await database.watch(table).start()


class TransactionTwins(contextlib.ExitStack):
    """A new database on both sides.

    `local` has the arguments of the connection under test, and `remote` those of a client without a replica.
    """

    def __init__(self, reference, local, remote, *, like_sqlite3, seed):
        super().__init__()
        self.counts = collections.Counter()
        self._seed = seed
        self._choose = random.Random(seed)
        self._author = transaction_sql.Author(self._choose)
        self._like_sqlite3 = like_sqlite3
        self._errors = (reference.Error, stand_in.Error, dbaccessor.dbapi.Error)
        self._made_up = {}
        self._has_last_write_failed = False
        self._trail = collections.deque(maxlen=_SHOWN_STEPS)
        # If SQLite reuses an INSERT that it compiled under `defer_foreign_keys`, the row of a failed one stays.
        self._theirs = self._open(reference.connect(":memory:", isolation_level=None, cached_statements=0))
        self._remote = self._open(stand_in.connect(**remote, isolation_level=None))
        self._ours = self._open((stand_in.connect if like_sqlite3 else dbaccessor.connect)(**local))
        self._create_schema()
        if self._choose.random() < 0.7:
            asyncio.run(_start_watches(remote))
        for db in (self._theirs, self._remote, self._ours):
            db.execute("PRAGMA foreign_keys = ON")
            db.create_function("twice", 1, lambda number: 2 * number)
        self._ours._session._overlays.has_called_functions = True  # Even the first transaction waits for the replica.

    def play(self):
        """Run one transaction, and compare what is stored afterwards."""
        if self._choose.random() < 0.2:  # The replica lags behind another machine's commit.
            self._compare(self._remote, self._author.plain_write())
        self._begin()
        for step in self._author.transaction():
            if not self._theirs.in_transaction:
                break
            self._compare(self._ours, step)
        self._end()
        reader = self._choose.choice((self._remote, self._remote, self._ours))
        self._compare(reader, Step(transaction_sql.PLAIN_CONTENT, {}))
        self._compare(self._remote, Step(transaction_sql.MADE_UP_CONTENT, {}))

    def _open(self, connection):
        return self.enter_context(contextlib.closing(connection))

    def _create_schema(self):
        self._theirs.executescript(transaction_sql.SCHEMA)
        drops = "".join(f'DROP {kind} "{name}";' for kind, name in self._remote.execute(_OBJECTS))
        self._remote.executescript(f"BEGIN; {drops} {transaction_sql.SCHEMA} COMMIT")

    def _begin(self):
        beginning = self._choose.choice(_BEGINNINGS)
        if beginning == "a write":
            self._theirs.execute("BEGIN")
            self._compare(self._ours, self._author.plain_write())
        else:
            self._compare(self._ours, Step(beginning, {}))

    def _end(self):
        if self._theirs.in_transaction and self._choose.random() < 0.85:
            self._compare(self._ours, Step("COMMIT", {}))
            self.counts["commits"] += not self._theirs.in_transaction
        if self._like_sqlite3:
            self._require(self._ours.in_transaction == self._theirs.in_transaction, "in_transaction differs")
        if self._like_sqlite3 and self._theirs.in_transaction and self._choose.random() < 0.5:
            # A deferred foreign key may have failed the commit. The program can fix that and commit again.
            self._compare(self._ours, Step("DELETE FROM part", {}))
            self._compare(self._ours, Step("COMMIT", {}))
        self._trail.append("rollback()")
        self._theirs.rollback()
        self._ours.rollback()

    def _compare(self, db, step):
        self._trail.append(
            f"{'remote: ' if db is self._remote else ''}{step.sql.strip()[:150]} {step.parameters!s:.150}"
        )
        self.counts["statements"] += 1
        ours = self._run(db, step)
        if step.sql == transaction_sql.PYTHON_QUERY:
            is_refused = (
                ours.get("error") == "NotSupportedError"
            )  # It is rejected once the transaction is on the leader.
            self.counts["refused Python queries" if is_refused else "Python queries"] += 1
            if is_refused:
                return
        if db is self._ours:
            if self._has_last_write_failed and "changes()" in step.sql and ours.get("error") == "NotSupportedError":
                return  # This is the documented `counters` difference.
            if _WRITE.search(step.sql) and ("error" in ours or ours["rowcount"] >= 0):
                self._has_last_write_failed = "error" in ours
        theirs = self._run(self._theirs, step)
        self._note_made_up(ours.pop("made up", ()))
        theirs.pop("made up", None)
        message = ours.pop("message", None), theirs.pop("message", None)
        self._require(ours == theirs, f"sqlite3: {theirs!s:.2000}\ncluster: {ours!s:.2000}\nerrors: {message}")

    def _run(self, db, step):
        """Return what the program sees. Values are strings, which unlike `==` distinguish 1 from 1.0."""
        try:
            cursor = (db.executemany if isinstance(step.parameters, list) else db.execute)(*step)
            rows = [tuple(row) for row in cursor.fetchall()]
        except self._errors as error:
            return {"error": type(error).__name__, "code": getattr(error, "sqlite_errorcode", 0), "message": str(error)}
        names = [column[0] for column in cursor.description or ()]
        seen = {"names": names, "rowcount": cursor.rowcount, "made up": []}
        if names == ["label", "made"]:
            seen["made up"] = rows
            rows = [(label, type(made)) for label, made in rows]
        if isinstance(step.parameters, dict) and step.sql.startswith("INSERT INTO crowded"):
            seen["made up"].append((step.parameters["label"], cursor.lastrowid))
        elif step.sql.startswith(("INSERT INTO item", "INSERT INTO part")) and "CONFLICT" not in step.sql:
            seen["lastrowid"] = cursor.lastrowid if isinstance(step.parameters, dict) and cursor.rowcount else None
        seen["rows"] = sorted(map(repr, rows)) if "RETURNING" in step.sql else list(map(repr, rows))
        return seen

    def _note_made_up(self, pairs):
        for label, made in pairs:
            first = self._made_up.setdefault(label, made)
            self._require(repr(made) == repr(first), f"{label} was {first!r}, and is now {made!r}")

    def _require(self, fact, problem):
        assert fact, "\n".join([f"seed {self._seed}, like_sqlite3={self._like_sqlite3}:", *self._trail, problem])
