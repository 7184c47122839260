"""The `fault_run.bank_client` workload whose transactions and autocommit writes all extend one chain.

Each link has the next position and the token of the previous link. No constraint prevents a token or a position from
being stored twice, so a duplicated write or a lost update stays visible. `fault_run.chain_verdict` checks the result.
"""

from __future__ import annotations

import contextlib
import random
import secrets
import time
from collections.abc import Callable, Iterator
from typing import Any

from dbaccessor import dbapi

DATABASE = "chain"  # In the bank's database, its writers would spend their time waiting for the write lock.
SCHEMA = """
    CREATE TABLE link (
        id INTEGER PRIMARY KEY,
        token TEXT NOT NULL,
        position INTEGER NOT NULL CHECK (position >= 0),
        previous TEXT,
        made_up,
        seat REFERENCES seat DEFERRABLE INITIALLY DEFERRED
    );
    CREATE TABLE seat (id INTEGER PRIMARY KEY, token TEXT NOT NULL);
    CREATE TABLE lottery (drawn DEFAULT (random() || strftime(' %f')));
    INSERT INTO link (token, position) VALUES ('first', 0);
"""
COLUMNS = ("id", "token", "position", "previous", "made_up")
LINKS = f"SELECT {', '.join(COLUMNS)} FROM link ORDER BY id"
SEATS = "SELECT id, token FROM seat"
TRANSACTIONS = ("link", "link rolled back", "link only read")
WRITES_ALONE = ("link alone", "link refused", "seat won", "seat lost")

_NEWEST = "SELECT position, token FROM link ORDER BY id DESC LIMIT 1"
_NEXT = f"SELECT :token, position + 1, token, NULL FROM ({_NEWEST})"
_INTO = "INTO link (token, position, previous, seat)"
# Each of these inserts a valid link before it fails. The key is the name of its error.
_FAILING = {
    "SQLITE_CONSTRAINT_CHECK": f"{_INTO} {_NEXT} UNION ALL VALUES (:token, -1, 0, NULL)",
    "SQLITE_CONSTRAINT_NOTNULL": f"{_INTO} {_NEXT} UNION ALL VALUES (NULL, 0, 0, NULL)",
    "SQLITE_CONSTRAINT_FOREIGNKEY": f"{_INTO} SELECT :token, position + 1, token, -1 FROM ({_NEWEST})",
}

Record = Callable[..., None]


class _TakenBack(Exception):
    """Raised to roll a block back."""


def transact(db: dbapi.Connection, choose: random.Random, record: Record) -> None:
    """Read the newest link in a transaction. Most transactions then add the next one, and most of those commit."""
    (kind,) = choose.choices(TRANSACTIONS, (6, 1, 1))
    with _recorded(kind, record) as line, contextlib.suppress(_TakenBack), db.transaction():
        line["read"] = newest = list(db.execute(_NEWEST).fetchone())
        time.sleep(choose.choice((0, 0, 0.05)))  # Pause so that faults can hit mid-transaction.
        if kind == "link only read":
            line["read again"] = list(db.execute(_NEWEST).fetchone())
        else:
            line["saw"] = _add_link(db, choose, line["token"], newest)
            time.sleep(choose.choice((0, 0, 0.05)))
        if choose.random() < 0.5:
            line["local"] = _is_on_replica(db)
        if kind == "link rolled back":
            raise _TakenBack


def _add_link(db: dbapi.Connection, choose: random.Random, token: str, newest: list[Any]) -> dict[str, Any]:
    """Return the new row as the transaction sees it. Some transactions move to the leader after their first writes."""
    position, previous = newest
    insert = "INSERT INTO link (token, position, previous) VALUES (?, ?, ?)"
    rowid = db.execute(insert, (token, position + 1, previous)).lastrowid
    with contextlib.suppress(_TakenBack), db.transaction():
        db.execute(insert, ("taken back", position + 2, token))
        raise _TakenBack
    if choose.random() < 0.3:
        with contextlib.suppress(dbapi.IntegrityError):
            db.execute(f"INSERT {_FAILING['SQLITE_CONSTRAINT_CHECK']}", {"token": "refused"})
    if choose.random() < 0.3:
        made_up = db.execute("REPLACE INTO lottery (rowid) VALUES (1) RETURNING drawn").fetchone()[0]
    else:
        made_up = choose.random()
    if choose.random() < 0.2:
        db.execute("SELECT sqlite_version()")  # Only the leader can run this.
    db.execute("UPDATE link SET made_up = ? WHERE id = ?", (made_up, rowid))
    row = db.execute(f"SELECT {', '.join(COLUMNS)} FROM link WHERE id = ?", (rowid,)).fetchone()
    return dict(zip(COLUMNS, row, strict=True))


def _is_on_replica(db: dbapi.Connection) -> bool:
    """Return whether this runs on the replica. Only the replica can call a function that the program defines."""
    db.create_function("is_here", 0, lambda: True)
    try:
        return bool(db.execute("SELECT is_here()").fetchone()[0])
    except dbapi.NotSupportedError:
        return False


def write_alone(db: dbapi.Connection, choose: random.Random, record: Record) -> None:
    """Add a link in autocommit mode, or run a statement that must store nothing."""
    if choose.random() < 0.3:
        _fail(db, choose, record)
        return
    if choose.random() < 0.2:
        _read_by_empty_write(db, record)
        return
    with _recorded("link alone", record) as line:
        if choose.random() < 0.3:
            row = db.execute(f"INSERT {_INTO} {_NEXT} RETURNING {', '.join(COLUMNS)}", line).fetchone()
            line["saw"] = dict(zip(COLUMNS, row, strict=True))
        else:
            cursor = db.execute(f"INSERT {_INTO} {_NEXT}", line)
            assert cursor.rowcount == 1, cursor.rowcount
            line["saw"] = {"id": cursor.lastrowid}


def _read_by_empty_write(db: dbapi.Connection, record: Record) -> None:
    """Read with a write that changes no page, which a deposed leader might therefore serve."""
    empty_write = "UPDATE link SET token = token WHERE id = (SELECT max(id) FROM link) RETURNING id, position"
    with _recorded("link only read", record) as line:
        rowid, position = db.execute(empty_write).fetchone()
        (token,) = db.execute("SELECT token FROM link WHERE id = ?", (rowid,)).fetchone()
        line["read"] = line["read again"] = [position, token]


def _fail(db: dbapi.Connection, choose: random.Random, record: Record) -> None:
    name = choose.choice(sorted(_FAILING))
    sql = f"INSERT {choose.choice(('', 'OR ROLLBACK', 'OR FAIL'))} {_FAILING[name]}"
    with _recorded("link refused", record) as line:
        try:
            db.execute(sql, line)
        except dbapi.IntegrityError as error:
            if error.sqlite_errorname != name:
                raise
        else:
            raise AssertionError(f"{sql} has not failed")


def claim_seat(db: dbapi.Connection, seat: int, record: Record) -> None:
    """Race the other concurrent writers for one primary key, in autocommit mode."""
    with _recorded("seat won", record) as line:
        line["seat"] = seat
        try:
            db.execute("INSERT INTO seat VALUES (:seat, :token)", line)
        except dbapi.IntegrityError:
            line["kind"] = "seat lost"


@contextlib.contextmanager
def _recorded(kind: str, record: Record) -> Iterator[dict[str, Any]]:
    """Yield a line of the history, and record it with its `outcome`: "done", "failed" or "in doubt"."""
    line = {"kind": kind, "token": secrets.token_hex(8), "began": time.monotonic()}
    try:
        yield line
    except dbapi.CommitInDoubt:
        outcome = "in doubt"
    except dbapi.Unavailable as error:
        outcome = "failed"
        line["text"] = str(error)
    else:
        outcome = "done"
    record(**line, outcome=outcome, ended=time.monotonic())
