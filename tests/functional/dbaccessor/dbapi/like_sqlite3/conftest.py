"""Fixtures for programs that were written for sqlite3. `tox -e conformance` runs CPython's tests."""

import contextlib
import sqlite3

import pytest

import dbaccessor
from dbaccessor.client.sync import session
from samples.sqlite3_stories import TABLE


@pytest.fixture
def connect(empty):
    with contextlib.ExitStack() as stack:
        yield lambda **options: stack.enter_context(contextlib.closing(dbaccessor.connect(**empty, **options)))


@pytest.fixture
def db(connect):
    (connection := connect(isolation_level=None)).execute(TABLE)
    return connection


@pytest.fixture
def same(connect):
    """Run a scenario on our connection and on sqlite3, and compare the results."""

    def compare(story, like_sqlite3=False, **options):
        with contextlib.closing(sqlite3.connect(":memory:", **options)) as local:
            wanted = list(story(local))
        assert list(story(connect(like_sqlite3=like_sqlite3, **options))) == wanted

    return compare


@pytest.fixture
def sent(monkeypatch):
    texts, run = [], session.Session.run
    monkeypatch.setattr(session.Session, "run", lambda self, it, values: texts.append(it.sql) or run(self, it, values))
    return texts
