"""A long iteration makes no Python call per row, but still notices any change between two rows."""

import contextlib
import gc
import itertools
import os
import sqlite3
import weakref
from concurrent.futures import ThreadPoolExecutor

import pytest

import dbaccessor
from dbaccessor import dbapi
from python_calls import python_calls

NUMBERS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?) SELECT i, 'r' || i AS t FROM n"


def begun(db):
    """Return a cursor in the middle of an iteration."""
    cursor = db.execute(NUMBERS, (100,))
    assert len(list(itertools.islice(cursor, 30))) == 30
    return cursor


def is_refused_in_another_thread(cursor):
    with ThreadPoolExecutor(1) as pool:
        return isinstance(pool.submit(next, cursor).exception(), sqlite3.ProgrammingError)


@pytest.mark.parametrize(
    ("named_rows", "factory", "kind"),
    [(True, None, dbaccessor.Row), (False, None, tuple), (True, sqlite3.Row, sqlite3.Row)],
)
def test_a_long_iteration_calls_no_python_for_each_row(connect, named_rows, factory, kind):
    db = connect()
    db.named_rows = named_rows
    db.row_factory = factory
    cursor = db.execute(NUMBERS, (5000,))

    with python_calls() as calls:
        rows = list(cursor)

    assert [tuple(row) for row in rows] == [(i, f"r{i}") for i in range(1, 5001)]
    assert {type(row) for row in rows} == {kind}
    assert kind is tuple or rows[-1]["t"] == "r5000"
    assert len(calls) < 200


EVENTS = {
    "fetchone": lambda cursor: tuple(cursor.fetchone()),
    "fetchmany": lambda cursor: len(cursor.fetchmany(5)),
    "fetchall": lambda cursor: len(cursor.fetchall()),
    "execute": lambda cursor: bool(cursor.execute(NUMBERS, (20,))),
    "another cursor": lambda cursor: len(list(begun(cursor.connection))),
    "close": lambda cursor: cursor.close(),
    "close the connection": lambda cursor: cursor.connection.close(),
    "row_factory": lambda cursor: setattr(cursor, "row_factory", lambda _, row: row[::-1]),
    "text_factory": lambda cursor: setattr(cursor.connection, "text_factory", bytes),
    "another thread": is_refused_in_another_thread,
}


@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.parametrize("check_same_thread", [False, True])
def test_iteration_continues_as_in_sqlite3(same, event, check_same_thread):
    def story(db):
        cursor = begun(db)
        take = cursor.__next__
        yield iter(cursor) is cursor
        yield EVENTS[event](cursor)
        for _ in range(80):
            try:
                yield tuple(take())
            except (StopIteration, sqlite3.ProgrammingError) as error:
                yield isinstance(error, StopIteration)

    same(story, check_same_thread=check_same_thread)


def test_an_iteration_follows_named_rows(connect):
    cursor = begun(connect())
    assert vars(next(cursor)) == {"_columns": ("i", "t")}

    cursor.connection.named_rows = False

    assert type(next(cursor)) is tuple


def test_cursor_dropped_during_iteration_is_freed_immediately(connect):
    gc.disable()
    try:
        reference = weakref.ref(begun(connect()))
        assert reference() is None
    finally:
        gc.enable()


def test_a_subclass_sees_each_row(connect):
    class Numbers(dbapi.Cursor):
        def __next__(self):
            return dbapi.Cursor.__next__(self)[0] + super().__next__()[0]

    assert list(connect().cursor(Numbers).execute(NUMBERS, (40,))) == list(range(3, 80, 4))


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_forked_process_cannot_continue_an_iteration(connect):
    cursor = begun(connect())

    if (child := os.fork()) == 0:
        status = 0
        try:
            with contextlib.suppress(dbapi.ProgrammingError):
                status = next(cursor)[0]
        finally:
            os._exit(status)

    assert os.waitpid(child, 0)[1] == 0
    assert next(cursor)[0] == 31
