"""A statement that exceeds a member's limits fails on its own, and reports why."""

import os

import pytest

import dbaccessor
from dbaccessor import conf, dbapi
from dbaccessor.dqlite import udf_loader

ADDRESS = f"127.78.{os.getpid() % 250}.1"


@pytest.fixture
def connect(tmp_path, monkeypatch):
    """Return a function that starts a member with the SQL functions of one framework."""

    def start(framework, **options):
        monkeypatch.setattr(udf_loader, "_wanted", {framework})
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


def test_max_value_mib_limits_what_sqlite_and_django_build(connect):
    db = connect("django", max_value_mib=64, local_reads=False)

    with pytest.raises(dbapi.DataError, match="check its joins and aggregates, or raise max-value-mib"):
        db.execute("SELECT length(zeroblob(65 << 20))")
    for call in ("repeat('ab', 1 << 50)", "lpad('', 1 << 50, 'a')", "rpad('', 1 << 50, 'a')"):
        with pytest.raises(dbapi.OperationalError, match="max-value-mib"):
            db.execute(f"SELECT {call}")

    assert db.execute("SELECT length(zeroblob(64 << 20)), lpad('a', 3, 'b')").fetchall() == [(64 << 20, "bba")]


@pytest.mark.parametrize("given", [63, 955, 64.0, "much"])
def test_a_wrong_max_value_mib_is_refused(connect, given):
    with pytest.raises(dbapi.ProgrammingError, match="from 64 to 954"):
        connect("django", max_value_mib=given)
    with pytest.raises(conf.BadConf, match="between 64 and 954"):
        conf.parse(f"{{controller-id: a, generation: 1, max-value-mib: {given}}}")
