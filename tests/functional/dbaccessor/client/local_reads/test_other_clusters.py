"""Local reads with a single member, and in clusters with members from earlier releases."""

import contextlib
import os
import sqlite3
import time

import pytest

import dbaccessor
from clusters.embedded_members import Members
from clusters.reader_pair import Pair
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
def test_with_0_3_0_members_reads_are_local_only_under_an_upgraded_leader(tmp_path, released, answers):
    with Members(tmp_path / "members", block=85) as members:
        members.start(0, local_reads=True)  # The founder leads.
        members.start(1, 2, library=released)
        assert [members.said(n) for n in range(3)] == ["ready"] * 3
        members.directory = members.root / "0"
        pair = Pair(members, answers)  # A member of 0.3.0 is the witness.
        pair.remote.execute("UPDATE t SET a = 1")
        assert pair.value() == pair.until_local(pair.value) == 1

        members.kill(0)
        pair.remote.execute("UPDATE t SET a = 2")
        members.start(0, local_reads=True)
        members.wait_for_status(0, lambda status: "older than 0.4.0" in status["local-reads"]["reason"])
        answers.clear()
        deadline = time.monotonic() + 60
        # The leader runs 0.3.0, so the refusal has that release's wording.
        while "does not serve that purpose" not in (reason := pair.local._session.reader.state.reason):
            assert pair.value() == 2
            assert time.monotonic() < deadline, reason

        assert not answers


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
