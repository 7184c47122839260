"""Killing the command, the leader or all members at each commit of an import, while another database is in use."""

import contextlib
import itertools
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import dbaccessor
from clusters import imports, served_members
from clusters.interrupted_commits import after_commit
from dbaccessor import dbapi
from dbaccessor.backup import archive, loading
from dbaccessor.cli import entry_point

ROWS = "SELECT rowid, * FROM item"


class Killed(BaseException):
    """Ends the command without any cleanup on the cluster."""


def read_file(file):
    with contextlib.closing(sqlite3.connect(file)) as database:
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        has_table = database.execute("PRAGMA table_info(item)").fetchall()
        return database.execute(ROWS).fetchall() if has_table else []


def read_cluster(name, **options):
    with contextlib.closing(dbaccessor.connect(**options, database=name, wait_seconds=60)) as connection:
        return [tuple(row) for row in connection.execute(ROWS)]


def read_everywhere(members, name, folder):
    """Return the rows, on which the leader, each member's replica and a backup must agree."""
    folder.mkdir()
    assert entry_point.main(["backup", str(members.root / "0"), str(folder / "all.tar")]) == 0
    saved = archive.unpack(folder / "all.tar", folder)[1]
    if name not in saved:
        with pytest.raises(dbapi.Error, match="no database"):
            read_cluster(name, **members.outside)
        return []
    rows = read_file(saved[name])
    for options in (members.outside, *({"directory": members.root / str(n)} for n in range(3))):
        if rows:
            assert read_cluster(name, **options) == rows
        else:
            with pytest.raises(dbapi.Error, match="no such table"):
                read_cluster(name, **options)
    return rows


@contextlib.contextmanager
def writing_to_another_database(members):
    is_done = threading.Event()

    def write():
        with contextlib.closing(dbaccessor.connect(**members.outside, autocommit=True, wait_seconds=120)) as writer:
            writer.execute("CREATE TABLE beat (n)")
            count = 0
            while not is_done.wait(0.05):
                writer.execute("INSERT INTO beat VALUES (?)", (count,))
                count += 1
            assert writer.execute("SELECT count(*) FROM beat").scalar() == count

    with ThreadPoolExecutor(1) as thread:
        writing = thread.submit(write)
        try:
            yield
        finally:
            is_done.set()
        writing.result()


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("victim", ["command", "leader", "all members"])
@pytest.mark.parametrize("target", ["new", "empty", "with rows", "above the limit"])
def test_kill_at_any_commit_leaves_the_old_rows_or_the_new(tmp_path, monkeypatch, capsys, target, victim):
    monkeypatch.setattr(loading, "STEP_PAGES", imports.SHORT_STEP_PAGES)
    old = imports.write(tmp_path / "old", imports.ITEMS.format(rows=700))
    new = imports.write(tmp_path / "new", imports.ITEMS.format(rows=1000))
    old_rows = [] if target in ("new", "empty") else read_file(old)
    if target == "above the limit":
        imports.lower_transaction_limit(monkeypatch)

    with served_members.Served(tmp_path) as members, contextlib.ExitStack() as stack:
        stack.callback(dbaccessor.close_all)
        stack.enter_context(writing_to_another_database(members))
        kills = []

        def run(file, name, *options):
            return entry_point.main(["import", str(tmp_path / "0"), str(file), "--database", name, *options])

        def kill(_):
            kills.append(victim)
            if victim == "command":
                raise Killed
            numbers = [leader] if victim == "leader" else range(3)
            for n in numbers:
                members.kill(n)
            for n in numbers:
                members.start(n)

        for number in itertools.count(1):
            name = f"shop-{number}"
            if target == "empty":
                dbaccessor.connect(**members.arguments(0), database=name).close()
            elif old_rows:
                assert run(old, name) == 0
            leader = members.leader()
            status = None
            with pytest.MonkeyPatch.context() as patch, contextlib.suppress(Killed):
                after_commit(patch, number, kill)
                status = run(new, name) if target == "new" else run(new, name, "--replace")
            members.leader()
            if victim == "command":  # A write waits for the commit that was on its way.
                with contextlib.suppress(dbapi.Error):
                    for database in ("controller", name):
                        with contextlib.closing(dbaccessor.connect(**members.outside, database=database)) as program:
                            program.execute("BEGIN IMMEDIATE")
                capsys.readouterr()
                assert entry_point.main(["databases", str(tmp_path / "0")]) == 0
                if "unfinished replacement" in capsys.readouterr().out:
                    assert run(new, name, "--replace") == 0

            rows = read_everywhere(members, name, tmp_path / name)

            assert status == 0 or victim == "command"
            assert rows == read_file(new) or (rows == old_rows and status != 0)
            if old_rows and rows != old_rows:
                assert [read_file(file) for file in (tmp_path / "0").glob(f"replaced/{name}-*.sqlite")] == [old_rows]
            if len(kills) < number:
                break
        assert number > 3
