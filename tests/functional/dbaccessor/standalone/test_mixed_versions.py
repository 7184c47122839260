"""Members of the previous release are upgraded one at a time. Older ones are refused until all have stopped."""

import asyncio

import pytest

import dbaccessor
from clusters.embedded_members import Members
from dbaccessor import dbapi, errors
from dbaccessor.support import compatible_versions
from message_facts import has_facts, with_facts
from samples import releases

pytestmark = [*releases.BUILDING]


def is_healthy(status):
    return (status.get("cluster") or {}).get("health") == "healthy"


def version_wait(status):
    return next((f"{wait['reason']}; {wait['remedy']}" for wait in status["waits"] if wait["for"] == "version"), None)


@pytest.mark.parametrize("released", [releases.PREVIOUS], indirect=True)
def test_the_previous_release_is_upgraded_one_member_at_a_time_without_an_error(tmp_path, released):
    with Members(tmp_path / "members") as members:
        members.form(library=released)
        db = members.connect(autocommit=True)
        db.execute("CREATE TABLE t (n)")

        for n in range(3):
            members.wait_for_status(n, is_healthy)
            members.kill(n)
            db.execute("INSERT INTO t VALUES (?)", (2 * n,))
            members.start(n)
            assert members.said(n) == "ready"
            assert members.status(n)["version"] == dbaccessor.__version__
            with db.transaction():
                db.execute("INSERT INTO t VALUES (?)", (2 * n + 1,))
            assert db.execute("SELECT * FROM t").fetchall() == [(i,) for i in range(2 * n + 2)]

        assert not any(members.wait_for_status(n, is_healthy)["waits"] for n in range(3))


@pytest.mark.parametrize("released", [releases.TOO_OLD], indirect=True)
def test_an_older_release_is_refused_while_it_runs_and_upgraded_after_a_full_stop(tmp_path, released):
    facts = (releases.TOO_OLD, compatible_versions.OLDEST, "stop all members")

    async def query():
        async with await dbaccessor.connect_async(**members.outside) as database:
            await database.scalar("SELECT 1")

    with Members(tmp_path / "members") as members:
        members.form(library=released)
        members.run_program("db.execute('CREATE TABLE t AS SELECT 1 AS n')", library=released)
        epoch = members.wait_for_status(0, is_healthy)["cluster"]["epoch"]

        members.kill(0)
        members.start(0, wait_seconds=5)

        assert has_facts(version_wait(members.wait_for_status(0, version_wait)), *facts)
        assert has_facts(members.said(0), *facts)
        with pytest.raises(dbapi.Error, match=with_facts(*facts)):
            members.connect().execute("SELECT 1")
        with pytest.raises(dbapi.Error, match=with_facts(*facts)):
            dbaccessor.connect(members.root / "0").execute("SELECT 1")
        with pytest.raises(errors.Refused, match=with_facts(*facts)):
            asyncio.run(query())
        members.run_program("db.execute('INSERT INTO t VALUES (2)')", library=released)
        assert members.status(0)["state"] == "waiting"

        members.kill(0, 1, 2)
        members.form()

        assert members.connect().execute("SELECT n FROM t").fetchall() == [(1,), (2,)]
        assert [members.wait_for_status(n, is_healthy)["cluster"]["epoch"] for n in range(3)] == [epoch] * 3
        assert not list(members.root.glob("*/aside"))


@pytest.mark.parametrize("released", [releases.TOO_OLD], indirect=True)
def test_an_older_member_that_returns_is_shut_out_and_the_others_keep_serving(tmp_path, released):
    with Members(tmp_path / "members") as members:
        members.form(library=released)
        epoch = members.wait_for_status(0, is_healthy)["cluster"]["epoch"]
        members.kill(0, 1, 2)
        members.start(0, 1)
        db = members.connect(autocommit=True)
        db.execute("CREATE TABLE t AS SELECT 1 AS n")

        members.start(2, library=released)

        assert has_facts(version_wait(members.wait_for_status(0, version_wait)), releases.TOO_OLD)
        members.wait_for_status(2, lambda status: (status.get("cluster") or {}).get("health") == "no-quorum")
        db.execute("INSERT INTO t VALUES (2)")
        assert not is_healthy(members.status(0))

        members.kill(2)
        members.start(2)

        assert [members.wait_for_status(n, is_healthy)["cluster"]["epoch"] for n in range(3)] == [epoch] * 3
        assert db.execute("SELECT n FROM t").fetchall() == [(1,), (2,)]
        assert not list(members.root.glob("*/aside"))
