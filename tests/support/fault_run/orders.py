"""The `fault_run.bank_client` workload whose threads run multi-statement transactions, and its checker.

An order reads a counter and stores the next ticket, computed by the client. No constraint prevents an order or a ticket
from being stored twice, so a duplicated write or a lost update stays visible.
"""

from __future__ import annotations

import bisect
import collections
import contextlib
import itertools
import random
import secrets
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from dbaccessor import dbapi
from fault_run.bank_verdict import Line

THREADS = 8
SCHEMA = """
    CREATE TABLE dispenser (ticket INTEGER NOT NULL);
    CREATE TABLE purchase (id INTEGER PRIMARY KEY, token TEXT NOT NULL, ticket INTEGER);
    CREATE TABLE item (purchase INTEGER NOT NULL, token TEXT NOT NULL);
    INSERT INTO dispenser VALUES (0);
"""
PURCHASES = "SELECT id, token, ticket FROM purchase"
ITEMS = "SELECT purchase, token FROM item"
_ITEMS_PER_ORDER = 3


class _Cancelled(Exception):
    """Raised to roll a block back."""


def order(db: dbapi.Connection, choose: random.Random, record: Callable[..., None]) -> None:
    """Run one transaction, as a block or with `commit`, and record its outcome."""
    token = secrets.token_hex(8)
    began = time.monotonic()
    is_cancelled = choose.random() < 0.1
    try:
        if choose.random() < 0.5:
            with db.transaction():
                ticket = _write(db, token, is_cancelled)
        else:
            ticket = _write(db, token, is_cancelled)
            try:
                db.commit()
            except dbapi.Unavailable:
                db.commit()  # Programs for sqlite3 do this. If it succeeds, the order must be stored.
    except dbapi.CommitInDoubt:
        record(kind="order in doubt", token=token)
    except _Cancelled:
        record(kind="order cancelled", token=token)
    except dbapi.Unavailable as error:
        record(kind="order failed", token=token, at=time.monotonic(), text=str(error))
    else:
        record(kind="order", token=token, ticket=ticket, began=began, ended=time.monotonic())
    finally:
        db.rollback()


def _write(db: dbapi.Connection, token: str, is_cancelled: bool) -> int:
    purchase = db.execute("INSERT INTO purchase (token) VALUES (?)", (token,)).lastrowid
    db.execute("INSERT INTO item VALUES (last_insert_rowid(), ?)", (token,))
    ticket: int = db.execute("SELECT ticket FROM dispenser").scalar() + 1
    with contextlib.suppress(dbapi.IntegrityError), db.transaction():
        db.execute("INSERT INTO item VALUES (?, 'taken back')", (purchase,))
        db.execute("UPDATE dispenser SET ticket = NULL")
    db.executemany("INSERT INTO item VALUES (?, ?)", [(purchase, token)] * (_ITEMS_PER_ORDER - 1))
    db.execute("UPDATE dispenser SET ticket = ?", (ticket,))
    db.execute("UPDATE purchase SET ticket = ? WHERE id = ?", (ticket, purchase))
    if is_cancelled:
        raise _Cancelled
    return ticket


def problems(history: Sequence[Line], purchases: Sequence[Any], items: Sequence[Any]) -> Iterator[str]:
    """Yield the anomalies in the history. The rows are the final results of PURCHASES and ITEMS."""
    yield from _stored_problems(purchases, items)
    tickets = {token: ticket for _, token, ticket in purchases}
    known = sorted((line["ended"], line["ticket"]) for line in history if line["kind"] == "order")
    newest = [0, *itertools.accumulate((ticket for _, ticket in known), max)]
    for line in history:
        if line["kind"] in ("order cancelled", "order failed") and line["token"] in tickets:
            yield f"stored despite its rollback: {line}"
        if line["kind"] == "order" and tickets.get(line["token"]) != line["ticket"]:
            yield f"lost order: {line}"
        if line["kind"] == "order" and line["ticket"] <= newest[bisect.bisect_left(known, (line["began"],))]:
            yield f"out of order: {line}"


def _stored_problems(purchases: Sequence[Any], items: Sequence[Any]) -> Iterator[str]:
    tokens = collections.Counter(token for _, token, _ in purchases)
    yield from (f"doubled order: {token}" for token, count in tokens.items() if count > 1)
    if missing := set(range(1, len(purchases) + 1)) - {ticket for _, _, ticket in purchases}:
        yield f"lost update: no order has the ticket {min(missing)}"
    surplus = collections.Counter(map(tuple, items))
    surplus.subtract({(purchase, token): _ITEMS_PER_ORDER for purchase, token, _ in purchases})
    yield from (f"torn order: {key} has {count:+} items" for key, count in surplus.items() if count)
