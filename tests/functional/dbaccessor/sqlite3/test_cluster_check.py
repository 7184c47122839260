"""A redirected program only writes to the cluster that its marker names."""

import contextlib
import json
import os
import shutil
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest

import dbaccessor
from clusters.embedded_members import Members
from dbaccessor.sqlite3 import marker, redirect, redirected_path
from message_facts import has_facts, with_facts
from plugins import member_processes

ADDRESS = f"127.80.{os.getpid() % 250}.31"
PROGRAM = """
import json, sqlite3, sys, dbaccessor.sqlite3
dbaccessor.sqlite3.redirect("app.db", **json.loads(sys.argv[1]))
db = sqlite3.connect("app.db")
db.executescript("CREATE TABLE IF NOT EXISTS run (a); INSERT INTO run VALUES (1)")
print(db.execute("SELECT count(*) FROM run").fetchone()[0])
dbaccessor.close_all()
"""
MARKER = Path("app.db")


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    yield
    dbaccessor.close_all()


def run_program(**arguments):
    """Return the number of runs that the program's database has recorded, or the program's error."""
    line = [*member_processes.SHELL, sys.executable, "-c", PROGRAM, json.dumps(arguments, default=str)]
    environment = {**os.environ, "PYTHONPATH": str(Path(dbaccessor.__file__).parents[1])}
    done = subprocess.run(line, env=environment, capture_output=True, text=True, timeout=90)
    return done.stderr if done.returncode else int(done.stdout)


def place_marker_without_origin(*, mtime):
    """Write a marker like those of earlier releases."""
    MARKER.unlink(missing_ok=True)
    marker.place(MARKER, origin=None)
    os.utime(MARKER, (mtime, mtime))


@pytest.mark.parametrize("origin", [marker.Origin("0a1b", 7), None], ids=["named", "unnamed"])
def test_a_new_directory_is_refused_before_its_member_starts(origin):
    marker.place(MARKER, origin)

    with pytest.raises(sqlite3.OperationalError, match=with_facts("app.db", "data", "volume", "delete")):
        redirect("app.db", "data", ADDRESS)

    assert os.listdir() == ["app.db"]
    assert marker.read_origin(MARKER) == origin


def test_the_directory_of_another_cluster_is_refused(alone, empty):
    marker.place(MARKER, marker.Origin("0a1b", 7))

    with pytest.raises(sqlite3.OperationalError, match=with_facts("0a1b", "belongs to cluster")):
        redirect("app.db", alone.root / "0")


def test_a_client_of_another_cluster_is_refused(empty):
    marker.place(MARKER, marker.Origin("0a1b"))

    assert has_facts(str(run_program(**empty)), "0a1b", "`members`", "delete")

    MARKER.unlink()
    assert [run_program(**empty), run_program(**empty)] == [1, 2]
    assert marker.read_origin(MARKER).cluster_id not in ("", "0a1b")


def test_a_client_that_connects_without_a_leader_checks_at_its_first_write(empty, monkeypatch):
    marker.place(MARKER, marker.Origin("0a1b"))
    monkeypatch.setattr(redirected_path, "_ORIGIN_SECONDS", 0)
    dbaccessor.close_all()  # The fixture's client already knows its cluster.

    with redirect("app.db", **empty), contextlib.closing(sqlite3.connect("app.db")) as db:
        with pytest.raises(sqlite3.OperationalError, match="0a1b"):
            db.execute("CREATE TABLE t (a)")
        assert db.execute("SELECT count(*) FROM sqlite_master WHERE name = 't'").fetchone() == (0,)


def test_a_marker_without_an_origin_adopts_a_cluster_unless_that_is_newer_and_empty(alone, empty):
    directory = alone.root / "0"
    place_marker_without_origin(mtime=0)
    assert "new and empty" in run_program(directory=directory)

    place_marker_without_origin(mtime=2**31 - 1)
    assert run_program(directory=directory) == 1

    place_marker_without_origin(mtime=0)
    assert run_program(directory=directory) == 2
    assert marker.read_origin(MARKER).cluster_id


def test_the_first_run_after_an_import_is_refused_an_empty_database(empty):
    with contextlib.closing(sqlite3.connect("app.db.imported")) as db:
        db.execute("CREATE TABLE run (a)")
    MARKER.touch()

    for _ in range(2):
        assert has_facts(str(run_program(**empty)), "app.db.imported", "empty")

    dbaccessor.connect(**empty, autocommit=True).execute("CREATE TABLE run (a)")
    assert run_program(**empty) == 1


def test_a_client_follows_a_single_member_that_was_moved(empty):
    assert run_program(**empty) == 1
    marker.record_origin(MARKER, marker.Origin("0a1b", marker.read_origin(MARKER).dqlite_id))

    assert run_program(**empty) == 2


@pytest.mark.long
def test_a_single_member_can_be_moved_but_not_swapped():
    assert run_program(directory="data", address=ADDRESS) == 1
    first = marker.read_origin(MARKER)
    shutil.copytree("data", "moved", ignore=shutil.ignore_patterns("*.socket", "*.sock"))

    assert run_program(directory="moved", address=ADDRESS) == 2

    assert marker.read_origin(MARKER).cluster_id != first.cluster_id
    dbaccessor.connect("other", ADDRESS).close()
    dbaccessor.close_all()
    assert "belongs to cluster" in run_program(directory="other", address=ADDRESS)


@pytest.mark.long
@pytest.mark.parametrize("has_origin", [True, False], ids=["named", "unnamed"])
def test_a_member_with_a_new_disk_rejoins_but_a_new_cluster_is_refused(tmp_path, has_origin):
    with Members(tmp_path / "members", block=80) as members:
        members.form()
        assert run_program(directory=members.root / "2") == 1
        members.kill(2)
        shutil.rmtree(members.root / "2")
        if not has_origin:
            place_marker_without_origin(mtime=0)

        assert run_program(**members.arguments(2)) == 2

        members.kill(0, 1)
        for n in range(3):
            shutil.rmtree(members.root / str(n))
        if not has_origin:
            place_marker_without_origin(mtime=0)
        members.start(0, 1)

        for _ in range(2):
            assert "marks a database" in run_program(**members.arguments(2))
