"""Local reads with a single member, and in clusters with members of the previous release."""

import contextlib
import os
import sqlite3

import pytest

import dbaccessor
from clusters.embedded_members import Members
from samples import releases


@pytest.mark.long
def test_one_member_says_why_its_reads_go_to_the_leader(tmp_path):
    arguments = {"directory": tmp_path, "address": f"127.84.{os.getpid() % 250}.1", "local_reads": True}
    with contextlib.ExitStack() as ending:
        ending.callback(dbaccessor.close_all)
        db = dbaccessor.connect(**arguments)
        db.create_function("here", 0, lambda: 1)

        assert db.execute("SELECT 1").scalar() == 1
        assert db.execute("SELECT here()").scalar() == 1
        assert db._session.reader.state.lasting
        assert "3 voters" in db._session.reader.state.reason


@pytest.mark.long
@pytest.mark.parametrize("released", releases.SUPPORTED, indirect=True)
def test_a_new_program_follows_migrations_on_released_members(tmp_path, released):
    with Members(tmp_path / "members", block=85) as members:
        members.form(library=released, local_reads=True)
        remote = members.connect(autocommit=True)
        typed = dbaccessor.connect(members.root / "1", local_reads=True, detect_types=sqlite3.PARSE_DECLTYPES)
        typed.create_function("here", 0, lambda: 1)  # With it, a query is local even if the members' SQLite differs.

        for n in range(3):
            remote.executescript(f"DROP VIEW IF EXISTS v; CREATE VIEW v AS SELECT * FROM (SELECT {n} AS c{n})")
            local = typed.execute("SELECT * FROM v WHERE here()").fetchone()

            assert dict(local) == dict(typed.execute("SELECT * FROM v").fetchone()) == {f"c{n}": n}
