"""A statement that asks too much of a member fails by itself, and says why."""

import os

import pytest

import dbaccessor
from dbaccessor import dbapi
from dbaccessor.dqlite import sqlfunctions

ADDRESS = f"127.78.{os.getpid() % 250}.1"


@pytest.fixture
def connect(tmp_path, monkeypatch):
    """Return a function that starts a member with the SQL functions of one framework."""

    def start(framework, **options):
        monkeypatch.setattr(sqlfunctions, "_wanted", {framework})
        return dbaccessor.connect(tmp_path / "member", ADDRESS, autocommit=True, **options)

    yield start
    dbaccessor.close_all()


@pytest.mark.parametrize("framework", ["django", pytest.param("sqlalchemy", marks=pytest.mark.long)])
def test_a_slow_regexp_fails_with_its_cause(connect, framework):
    db = connect(framework)
    db.execute("CREATE TABLE t AS SELECT ? AS numbers", ("1" * 28,))

    with pytest.raises(dbapi.OperationalError, match=r"regexp\(\) failed: the pattern .* took more than 2 s"):
        db.execute(r"DELETE FROM t WHERE numbers REGEXP '(\d+,?)+;'")

    assert db.execute(r"SELECT numbers REGEXP '(\d+,?)+', NULL REGEXP 'a' FROM t").fetchall() == [(1, None)]
