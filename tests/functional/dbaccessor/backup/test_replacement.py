"""Replacing a database with a file that exceeds the transaction limit: nothing may use the state in between."""

import asyncio
import contextlib
import datetime
import os
import random
import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import msgspec
import pytest

import dbaccessor
from clusters import imports, served_members
from clusters.agentd_process import until
from clusters.embedded import on_one
from clusters.imports import ITEMS, SUMMARY, add, write
from clusters.loopback import Cluster
from dbaccessor import dbapi, errors
from dbaccessor.backup import importing, loading
from dbaccessor.cli import entry_point
from dbaccessor.client.core import vacuum
from dbaccessor.dqlite.protocol import wire
from dbaccessor.network.dial import Dialer
from message_facts import has_facts, with_facts
from samples import releases

READS = ("SELECT count(*) FROM item", "SELECT count(*) FROM sqlite_schema", "PRAGMA user_version")
WRITES = ("DELETE FROM item", "CREATE TABLE IF NOT EXISTS item (n, content)", "PRAGMA user_version = 3", "VACUUM")
# Prints what each line of its input yields on the leader and on the replica, which alone has the function.
RELEASED_PROGRAM = """
import sys, dbaccessor
db = dbaccessor.connect(sys.argv[1], autocommit=True)
db.create_function("same", 1, lambda value: value)
for sql in sys.stdin:
    try:
        print(db.execute(sql).fetchall(), flush=True)
    except dbaccessor.dbapi.Error as error:
        print(type(error).__name__, error, flush=True)
"""


@pytest.fixture(autouse=True)
def _low_limits(monkeypatch):
    monkeypatch.setattr(loading, "STEP_PAGES", imports.SHORT_STEP_PAGES)
    imports.lower_transaction_limit(monkeypatch)


@pytest.fixture
def members(tmp_path):
    """Return three members, whose database `main` has three items."""
    with served_members.Served(tmp_path) as served:
        try:
            assert entry_point.main(["import", str(tmp_path / "0"), str(items(tmp_path, 3))]) == 0
            yield served
        finally:
            dbaccessor.close_all()


@pytest.fixture
def run(tmp_path, capsys):
    def run_command(subcommand, *words, status=0):
        capsys.readouterr()
        exit_status = entry_point.main([subcommand, str(tmp_path / "0"), *map(str, words)])
        output = "".join(capsys.readouterr())
        assert bool(exit_status) == bool(status), output
        return output

    return run_command


def items(tmp_path, rows):
    return write(tmp_path / f"{rows}.sqlite", ITEMS.format(rows=rows))


@contextlib.contextmanager
def killed_after_first_step():
    async def kill():
        raise errors.Refused("killed")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(importing, "_undoing", lambda work, _undo: work)
        imports.after_first_step(patch, kill)
        yield


def on_unfinished_replacement(tmp_path, play):
    """Call `play(databases)` on a single member, whose database `shop` is being replaced."""

    async def prepare_and_play(accessor):
        databases = accessor._running.databases
        await add(databases, items(tmp_path, 3), "shop")
        with killed_after_first_step(), pytest.raises(errors.Refused, match="killed"):
            await add(databases, items(tmp_path, 1500), "shop", old_copy=tmp_path / "old")
        await play(databases)

    with Cluster(tmp_path, block=123) as cluster:
        on_one(cluster, prepare_and_play)


def test_programs_wait_after_a_kill_until_the_command_is_repeated(members, run, tmp_path):
    def connect_all(wait_seconds):
        places = (members.outside, {"directory": tmp_path / "1"})
        programs = [
            dbaccessor.connect(**place, autocommit=autocommit, wait_seconds=wait_seconds)
            for place in places
            for autocommit in (True, False)
        ]
        programs[-1].create_function("same", 1, lambda value: value)
        return programs

    def check_that_replica_is_unreadable(program):
        with pytest.raises(dbapi.OperationalError, match="needs the replica"):
            program.execute("SELECT same(count(*)) FROM sqlite_schema")

    def list_problems(n):
        return [problem["code"] for problem in served_members.status(tmp_path / str(n)).get("problems", ())]

    new = items(tmp_path, 1500)
    patient, impatient = connect_all(120), connect_all(0.2)
    for program in patient:
        assert program.execute(SUMMARY).fetchall() == [(3, 7)]
    assert patient[-1].execute("SELECT same(count(*)) FROM item").scalar() == 3
    with killed_after_first_step():
        assert has_facts(run("import", new, "--replace", status=1), "replaced/main-", "repeat the command")

    for program in impatient:
        for sql in (*READS, *WRITES):
            with pytest.raises(dbapi.OperationalError), program:
                program.execute(sql)
    check_that_replica_is_unreadable(impatient[-1])
    assert has_facts(" ".join(run("databases").split()), "main", "unfinished replacement", "import --replace")
    for words in (
        ("backup", tmp_path / "all.tar"),
        ("export", tmp_path / "exported"),
        ("import", new),
        ("cancel-import",),
        ("drop-database", "main", "--yes"),
    ):
        assert has_facts(run(*words, status=1), "main is being replaced", "repeat it")
    for n in range(3):
        until(lambda n=n: "being-replaced" in list_problems(n), "the status reports the replacement", 90)
    meanwhile = datetime.datetime.now(datetime.UTC).isoformat()

    with ThreadPoolExecutor(len(patient)) as threads:
        results = [threads.submit(lambda db=db: db.execute(SUMMARY).fetchall()) for db in patient]
        assert has_facts(run("import", new, "--replace"), "interrupted command", "old content")
        assert [result.result() for result in results] == [[(1500, 7)]] * len(patient)
    assert patient[-1].execute("SELECT same(count(*)) FROM item").scalar() == 1500
    assert "being replaced" in run("export", tmp_path / "exported", "--at", meanwhile, status=1)
    until(lambda: "being-replaced" not in list_problems(0), "the status no longer reports the replacement", 90)

    (saved,) = (tmp_path / "0" / "replaced").iterdir()
    run("import", saved, "--replace")
    assert patient[0].execute(SUMMARY).fetchall() == [(3, 7)]


def test_leader_refuses_every_statement_of_any_client(tmp_path):
    async def play(databases):
        deadline = asyncio.get_running_loop().time() + 60
        for sql in (*READS, *WRITES, "BEGIN IMMEDIATE", "SELECT * FROM pragma_table_list", "SELECT * FROM absent"):
            with contextlib.closing(await databases.connector.to_leader(deadline=deadline)) as connection:
                await connection.open_database("shop")
                with pytest.raises(errors.NotReady, match=errors.BEING_REPLACED):
                    if sql == "VACUUM":
                        await connection.ask(vacuum.REQUEST, wire.Result, 60, changes=True)
                    await (connection.execute if sql.startswith(("BEGIN", *WRITES)) else connection.query)(sql)
        assert await databases.is_being_replaced("shop")

    on_unfinished_replacement(tmp_path, play)


def test_failed_repetition_frees_its_pages_and_keeps_programs_out(tmp_path, monkeypatch):
    async def refuse():
        raise errors.Refused("the file cannot be read")

    async def play(databases):
        imports.after_first_step(monkeypatch, refuse)
        with pytest.raises(errors.Refused, match="cannot be read"):
            await add(databases, items(tmp_path, 1400), "shop", old_copy=tmp_path / "unused")

        assert await databases.is_being_replaced("shop")
        assert await loading.measure(databases.connector, "shop") < 100_000

    on_unfinished_replacement(tmp_path, play)


def test_member_of_the_previous_release_prevents_the_replacement(tmp_path, monkeypatch):
    real = Dialer.ask

    async def ask(dialer, address, entry=0):
        return msgspec.structs.replace(await real(dialer, address, entry), version="0.11.0")

    async def play(accessor):
        databases = accessor._running.databases
        await add(databases, items(tmp_path, 3), "shop")
        monkeypatch.setattr(Dialer, "ask", ask)

        with pytest.raises(errors.Refused, match=with_facts("0.11.0", "upgrading all members")):
            await add(databases, items(tmp_path, 1500), "shop", old_copy=tmp_path / "old")

        assert (await databases.database("shop").read(SUMMARY)).one() == (3, 7)

    with Cluster(tmp_path, block=123) as cluster:
        on_one(cluster, play)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", [1])
def test_busy_programs_only_see_whole_files_and_every_write_is_in_one(members, run, tmp_path, seed):
    files = {rows: items(tmp_path, rows) for rows in range(1500, 1506)}
    is_done = threading.Event()

    def work(number):
        choices = random.Random(seed * 100 + number)
        place = {"directory": tmp_path / str(number % 3)} if number < 4 else members.outside
        writes = []
        with contextlib.closing(dbaccessor.connect(**place, autocommit=number % 2 == 0, wait_seconds=120)) as db:
            while not is_done.wait(choices.random() / 100):
                with db:
                    match choices.randrange(3):
                        case 0:
                            assert db.execute("SELECT max(n) FROM item").scalar() in (3, *files)
                        case 1:
                            assert db.execute("SELECT count(*) FROM sqlite_schema WHERE name = 'item'").scalar() == 1
                        case _:
                            writes.append(f"{number}-{len(writes)}")
                            db.execute("INSERT INTO item VALUES (NULL, ?)", (writes[-1],))
        return writes

    with ThreadPoolExecutor(6) as threads:
        results = [threads.submit(work, number) for number in range(6)]
        try:
            for file in files.values():
                run("import", file, "--replace")
        finally:
            is_done.set()
        acknowledged = [write for result in results for write in result.result()]

    run("export", tmp_path / "last")
    stored = []
    for file in (tmp_path / "last", *(tmp_path / "0" / "replaced").iterdir()):
        with contextlib.closing(sqlite3.connect(file)) as database:
            stored += [content for (content,) in database.execute("SELECT content FROM item WHERE n IS NULL")]
    assert acknowledged and sorted(stored) == sorted(acknowledged)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_marker_survives_a_restart_of_all_members(members, run, tmp_path):
    with killed_after_first_step():
        run("import", items(tmp_path, 1500), "--replace", status=1)

    for n in range(3):
        members.kill(n)
    for n in range(3):
        members.start(n)
    members.leader()

    assert "unfinished replacement" in run("databases")
    run("import", *(tmp_path / "0" / "replaced").iterdir(), "--replace")
    assert dbaccessor.connect(tmp_path / "1").execute(SUMMARY).fetchall() == [(3, 7)]


@pytest.mark.parametrize("release", releases.SUPPORTED)
def test_program_of_the_previous_release_waits(members, run, tmp_path, release):
    def ask(sql):
        print(sql, file=program.stdin, flush=True)
        return program.stdout.readline().strip()

    releases.unpack(releases.COMMITS[release], tmp_path, "lib")
    new = items(tmp_path, 1500)
    environment = {**os.environ, "PYTHONPATH": str(tmp_path / "lib")}
    line = [sys.executable, "-c", RELEASED_PROGRAM, tmp_path / "1"]
    with subprocess.Popen(line, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:
        assert ask("SELECT same(count(*)) FROM item") == "[(3,)]"
        with killed_after_first_step():
            run("import", new, "--replace", status=1)

        assert has_facts(ask("SELECT same(count(*)) FROM sqlite_schema"), "Unavailable", "not ready")
        for sql in ("SELECT count(*) FROM sqlite_schema", "CREATE TABLE mine (a)"):
            assert has_facts(ask(sql), "Unavailable", "being replaced")

        run("import", new, "--replace")
        assert ask("SELECT same(count(*)) FROM item") == "[(1500,)]"
