"""Members of the previous release are upgraded one at a time. Older ones are refused until all have stopped."""

import asyncio
import subprocess
import sys

import pytest

import dbaccessor
from clusters import parts
from clusters.embedded_members import Members
from dbaccessor import dbapi, errors
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.state.identity import PARTS_SCHEMA
from dbaccessor.state.store import Store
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


LARGE = "REPLACE INTO t (rowid, n) VALUES (1, randomblob(6 << 20))"


def run_released(released, *words):
    line = [sys.executable, "-m", "dbaccessor", *map(str, words)]
    return subprocess.run(
        line, env={"PYTHONPATH": str(released)}, capture_output=True, text=True, timeout=90, check=False
    )


def commit_limit(db):
    return db.execute(f"SELECT {size_limits.COMMIT_FUNCTION}()").scalar()


@pytest.mark.parametrize("released", [releases.PREVIOUS], indirect=True)
def test_a_member_can_go_back_until_a_transaction_has_been_sent_in_parts(tmp_path, released):
    def restart(n, library=None):
        members.kill(n)
        members.start(n, library=library)
        assert members.said(n) == "ready"
        for other in range(3):
            members.wait_for_status(other, is_healthy)

    def has_parts():
        return any(frames.part for n in range(3) for frames in parts.in_log(members.root / str(n) / "dqlite"))

    with Members(tmp_path / "members") as members:
        members.form()
        db = members.connect(autocommit=True)
        db.execute("CREATE TABLE t (n)")
        members.wait_for_status(0, lambda _: commit_limit(db) > size_limits.MAX_WHOLE_COMMIT_BYTES)
        assert "0.12.0 or later" in run_released(released, "backup", members.root / "0", tmp_path / "early.tar").stderr

        restart(2, released)
        members.wait_for_status(0, lambda _: commit_limit(db) == size_limits.MAX_WHOLE_COMMIT_BYTES)
        db.execute(LARGE)
        assert not has_parts()
        assert run_released(released, "backup", members.root / "0", tmp_path / "mixed.tar").returncode == 0

        restart(2)
        members.wait_for_status(0, lambda _: commit_limit(db) > size_limits.MAX_WHOLE_COMMIT_BYTES)
        members.kill(2)  # It stays unaware of the parts, so only the others can keep the old version out.
        db.execute(LARGE)
        assert has_parts()

        backup = run_released(released, "backup", members.root / "0", tmp_path / "late.tar")
        assert has_facts(backup.stderr, releases.PREVIOUS, "0.12.0 or later")
        assert not (tmp_path / "late.tar").exists()
        members.run_program("db.execute('INSERT INTO t VALUES (2)')", library=released)
        old_program = f"import dbaccessor; dbaccessor.connect({str(members.root / '0')!r}).execute('SELECT 1 FROM t')"
        subprocess.run([sys.executable, "-c", old_program], env={"PYTHONPATH": str(released)}, check=True, timeout=60)

        members.start(2, library=released)
        members.wait_for_status(0, lambda status: "needs 0.12.0 or later" in str(status["cluster"]))
        db.execute(LARGE)
        assert not any(frames.part for frames in parts.in_log(members.root / "2" / "dqlite"))
        restart(2)

        members.wait_for_status(2, lambda _: Store(members.root / "2").recorded_members().schema == PARTS_SCHEMA)
        members.kill(2)
        members.start(2, library=released)
        assert has_facts(members.said(2), "members.json", "schema 2")
        restart(2)
        assert db.execute("SELECT length(n) FROM t").fetchall() == [(6 << 20,), (1,)]
        assert not list(members.root.glob("*/aside"))

        members.kill(0, 1, 2)
        for file in members.root.glob("*/members.json"):
            file.write_text(file.read_text().replace('"schema": 2', '"schema": 1'))
        restore = run_released(released, "restore", members.root / "0", tmp_path / "mixed.tar", "--put-aside")
        assert restore.returncode == 0, restore.stderr
        members.form(library=released)
        assert all(members.wait_for_status(n, is_healthy) for n in range(3))
        assert members.connect().execute("SELECT length(n) FROM t").fetchall() == [(6 << 20,)]
