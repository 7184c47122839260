"""Data from released versions is fully readable: the state directories and backups in tests/golden."""

from __future__ import annotations

import asyncio
import contextlib
import gzip
import json
import shutil
import sqlite3
import subprocess
from pathlib import Path

import pytest

from clusters.loopback import Cluster
from clusters.offline import database, hactl
from dbaccessor import DbAccessor
from dbaccessor.modes import Mode
from system import private_network

RELEASED = Path(__file__).parents[2] / "golden" / "released-data"
FORMATS = sorted(RELEASED.iterdir())
EMBEDDED = [folder for folder in FORMATS if (folder / "embedded-0.tar.gz").exists()]
VALUES = [(1, "café ☕ 漢字", 0.1, b"\x00\xff"), (2, None, -1e308, None), (2**63 - 1, "", 3.0, b"")]
JOBS = [(1, 1, "2026-01-02 03:04:05"), (2, None, None)]


@pytest.fixture
def cluster(tmp_path: Path):
    with Cluster(tmp_path) as made:
        yield made


def read(cluster: Cluster, numbers: list[int], name: str, sql: str) -> list[list[object]]:
    async def inside() -> list[list[object]]:
        with contextlib.closing(database(cluster, numbers, name)) as where:
            return [list(row) for row in (await where.read(sql, deadline_seconds=20)).rows]

    return asyncio.run(inside())


def unpack_embedded_members(cluster: Cluster, folder: Path) -> None:
    cluster.mode = Mode.IN_PROCESS
    for n in range(3):
        cluster.state_dir(n).mkdir(mode=0o700)
        subprocess.run(["tar", "xf", folder / f"embedded-{n}.tar.gz", "-C", cluster.state_dir(n)], check=True)
    cluster.configure([0, 1, 2], generation=2, bootstrapped=True, **{"cluster-uuid": "inventory-1"})


@pytest.mark.long
@pytest.mark.parametrize("folder", EMBEDDED, ids=lambda path: path.name)
def test_the_state_directories_of_a_released_cluster_continue_with_every_row(cluster: Cluster, folder: Path):
    unpack_embedded_members(cluster, folder)

    cluster.start(0, 1, 2)
    cluster.wait(lambda: cluster.serving(0, 1, 2), "all serve")

    found = read(cluster, [0, 1, 2], "inventory", "SELECT name FROM item ORDER BY name")
    assert found == [[f"item of {n}"] for n in range(3)]


async def check_deleted_databases(member: DbAccessor) -> None:
    """`freed`, `reused` and `waiting` were deleted. `reused` was created again, and `waiting` has not shrunk yet."""
    assert sorted(await member.databases()) == ["controller", "inventory", "reused", "visits"]
    inventory = member.database("inventory")
    items = await inventory.read("SELECT name FROM item ORDER BY name")
    assert [name for (name,) in items.rows] == [f"item of {n}" for n in range(3)]
    assert await inventory.scalar("SELECT count(*) FROM schema_patch") == 2
    assert tuple(await member.database("reused").one("SELECT *, count(*) FROM pad")) == (7, "café", 1)
    assert tuple(await member.database("visits").one("SELECT count(*), sum(b) FROM pad")) == (100, 4950)

    async with asyncio.timeout(60):
        while await member.database("controller").scalar("SELECT count(*) FROM namespace_to_shrink"):
            await asyncio.sleep(0.1)

    for name in ("freed", "waiting"):
        await member.create_database(name)
        tables = await member.database(name).read("SELECT name FROM sqlite_schema WHERE tbl_name NOT GLOB 'schema_*'")
        assert not tables.rows


@pytest.mark.long
@pytest.mark.parametrize("source", ["disks", "backup"])
def test_released_members_with_shrunk_and_deleted_databases_continue(cluster: Cluster, source: str):
    folder = RELEASED / "format-7"
    numbers = range(3 if source == "disks" else 1)
    if source == "disks":
        unpack_embedded_members(cluster, folder)
    else:
        cluster.mode = Mode.IN_PROCESS
        cluster.configure([0], **{"cluster-uuid": "inventory-1"})
        restored = hactl("restore", folder / "embedded-backup.tar.gz", "--into", cluster.state_dir(0))
        assert restored.returncode == 0, restored.stderr

    async def play() -> None:
        async with contextlib.AsyncExitStack() as stack:
            starting = (stack.enter_async_context(DbAccessor(cluster.state_dir(n))) for n in numbers)
            *_, member = await asyncio.gather(*starting)
            if source == "disks":
                assert member.status()["cluster"]["id"] == "7f3d15e926f3f188"
            await check_deleted_databases(member)

    asyncio.run(play())


@pytest.mark.parametrize(
    "folder",
    [FORMATS[0], *(pytest.param(each, marks=pytest.mark.long) for each in FORMATS[1:-1]), FORMATS[-1]],
    ids=lambda path: path.name,
)
def test_a_released_backup_is_restored_with_every_value(cluster: Cluster, folder: Path):
    cluster.configure([0])
    backup = cluster.root / "backup.tar"
    backup.write_bytes(gzip.decompress((folder / "backup.tar.gz").read_bytes()))

    restored = hactl("restore", backup, "--into", cluster.state_dir(0), "--new-cluster")
    assert restored.returncode == 0, restored.stderr
    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), "it serves")

    assert read(cluster, [0], "controller", "SELECT n, word, x, b FROM released ORDER BY n") == [
        [1, "café ☕ 漢字", 0.1, b"\x00\xff"],
        [2, None, -1e308, None],
        [2**63 - 1, "", 3.0, b""],
    ]


def unpack_members_of_connect(folder: Path, root: Path) -> None:
    for n in range(3):
        (root / str(n)).mkdir(mode=0o700)
        subprocess.run(["tar", "xf", folder / f"connect-{n}.tar.gz", "-C", root / str(n)], check=True)


CONNECT = """
import pathlib, sys
import dbaccessor
from dbaccessor.cli import entry_point
from clusters.embedded_members import Members

root, backup = map(pathlib.Path, sys.argv[1:])
with Members(root) as members:
    members.addresses = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
    for is_restored in (False, True):
        if is_restored:
            assert entry_point.main(["restore", str(root / "1"), str(backup), "--put-aside"]) == 0
        members.form(secret=None)
        ids = {members.wait_for_status(n, lambda s: s["state"] == "serving")["cluster"]["id"] for n in range(3)}
        print("found", *ids, dbaccessor.connect(root / "0").execute("SELECT count(*) FROM released").scalar())
        members.kill(0, 1, 2)
        dbaccessor.close_all()
"""


def test_released_members_of_connect_keep_one_id_through_a_move_and_a_restore(tmp_path: Path):
    folder = RELEASED / "format-3"
    unpack_members_of_connect(folder, tmp_path)
    tag = json.loads((tmp_path / "0" / "identity.json").read_text())["epoch"]["tag"]

    said = private_network.run_isolated(CONNECT, tmp_path, folder / "connect-backup.tar.gz")

    assert said.count(f"found {tag} 3\n") == 2, said


# The member `d` has replaced 127.0.0.3, which the other two still have in their list. It was killed with its replica.
REPLACED = """
import asyncio, pathlib, sys
import dbaccessor
from dbaccessor.cli import entry_point
from clusters.embedded_members import Members

def show(db):
    print("rows", db.execute("SELECT * FROM released").fetchall(), db.execute("SELECT * FROM job").fetchall())

async def watch(directory):
    async with await dbaccessor.connect_async(directory) as database:
        changes = database.watch("job", after="1-2FDA69703E69")
        found = [await anext(changes) for _ in range(5)]
        print("changes", *(f"{change.operation} {change.key[0]}" for change in found))

root, backup = map(pathlib.Path, sys.argv[1:])
with Members(root) as members:
    members.addresses = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
    members.start(0, 1, secret=None)
    members.start(2, secret=None, address="localhost:17667", members=["127.0.0.1", "127.0.0.2", "d=localhost:17667"])
    assert [members.said(n) for n in range(3)] == ["ready"] * 3
    cluster = members.wait_for_status(2, lambda status: status["local-reads"]["on"])["cluster"]
    print("cluster", cluster["id"], *sorted(m["controller-id"] for m in cluster["members"] if m["role"] == "voter"))
    show(dbaccessor.connect(root / "2"))
    asyncio.run(watch(root / "2"))
    members.kill(0, 1, 2)
    dbaccessor.close_all()

    assert entry_point.main(["restore", str(root / "1"), str(backup), "--put-aside"]) == 0
    members.start(1, secret=None)
    assert members.said(1) == "ready"
    show(dbaccessor.connect(root / "1"))
"""


def test_released_members_keep_a_replaced_member_their_rows_and_their_watches(tmp_path: Path):
    folder = RELEASED / "format-4"
    unpack_members_of_connect(folder, tmp_path)

    said = private_network.run_isolated(REPLACED, tmp_path, folder / "connect-backup.tar.gz").splitlines()

    assert "cluster 626e477fbcaf6c41 127.0.0.1 127.0.0.2 d" in said
    assert "changes insert 1 insert 2 insert 3 update 1 delete 3" in said
    assert said.count(f"rows {VALUES} {JOBS}") == 2, said


# Each member has a snapshot, and the counter was written after it. `c` was killed.
WITH_SNAPSHOTS = """
import asyncio, pathlib, sqlite3, sys
import dbaccessor.sqlite3
from dbaccessor.cli import entry_point
from clusters.embedded_members import Members

def show(directory):
    db = dbaccessor.connect(directory)
    print("rows", db.execute("SELECT * FROM released").fetchall(), db.execute("SELECT * FROM job").fetchall())
    queries = (query.split(": ") for query in sys.argv[4:])
    print("answers", [dbaccessor.connect(directory, database=name).execute(sql).fetchall() for name, sql in queries])
    dbaccessor.connect(directory, database="audit", autocommit=True).execute("UPDATE counter SET n = n + 1")

def show_redirected(folder, directory):
    notes, unused = folder / "notes.db", folder / "unused.db"
    with dbaccessor.sqlite3.redirect({notes: "notes", unused: "unused"}, directory=directory):
        print("redirected", sqlite3.connect(notes).execute("SELECT * FROM note").fetchone()[-1], unused.exists())

async def watch(directory):
    async with await dbaccessor.connect_async(directory) as database:
        changes = database.watch("job", after=sys.argv[3])
        found = [await anext(changes) for _ in range(5)]
        print("changes", *(f"{change.operation} {change.key[0]}" for change in found))

root, backup = map(pathlib.Path, sys.argv[1:3])
listed = ["a=127.0.0.1", "b=127.0.0.2", "c=127.0.0.3"]
with Members(root) as members:
    members.addresses = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
    members.form(secret=None, members=listed)
    cluster = members.wait_for_status(
        2, lambda status: status["local-reads"]["on"] and status["cluster"]["health"] == "healthy"
    )["cluster"]
    print("cluster", cluster["id"], *sorted(m["controller-id"] for m in cluster["members"] if m["role"] == "voter"))
    show(root / "2")
    if (root / "program").exists():
        show_redirected(root / "program", root / "2")
    asyncio.run(watch(root / "2"))
    members.kill(0, 1, 2)
    dbaccessor.close_all()

    assert entry_point.main(["restore", str(root / "1"), str(backup), "--put-aside"]) == 0
    members.form(secret=None, members=listed)
    show(root / "1")
"""


def check_members_with_snapshots(root, number, cluster_id, position, further_answers):
    """Return the lines that the scenario printed. Each query begins with the name of its database."""
    folder = RELEASED / f"format-{number}"
    unpack_members_of_connect(folder, root)
    answers = {
        "audit: PRAGMA user_version": (number,),
        "audit: SELECT * FROM entry": (1, "2026-01-02 03:04:05", "opened the café"),
        "audit: SELECT rowid FROM found WHERE found MATCH 'cafe'": (1,),
        "audit: SELECT n FROM counter": (number,),
        "audit: SELECT body->>'size' FROM document": (20,),
        **further_answers,
    }

    said = private_network.run_isolated(WITH_SNAPSHOTS, root, folder / "connect-backup.tar.gz", position, *answers)

    lines = said.splitlines()
    assert f"cluster {cluster_id} a b c" in lines
    assert "changes insert 1 insert 2 insert 3 update 1 delete 3" in lines
    assert lines.count(f"rows {VALUES} {JOBS}") == 2, said
    assert lines.count(f"answers {[[row] for row in answers.values()]}") == 2, said
    return lines


@pytest.mark.long
def test_released_members_with_snapshots_keep_their_rows_and_their_watches(tmp_path: Path):
    check_members_with_snapshots(tmp_path, 5, "40f1bf29e29ee0c2", "1-1F66DF2A8348", {})


@pytest.mark.long
def test_released_members_keep_their_shared_commits_and_their_redirected_paths(tmp_path: Path):
    (program := tmp_path / "program").mkdir()
    subprocess.run(["tar", "xf", RELEASED / "format-6" / "redirect.tar.gz", "-C", program], check=True)
    shutil.copytree(program, tmp_path / "unredirected")
    for name in ("notes.db", "unused.db"):
        with pytest.raises(sqlite3.Error), contextlib.closing(sqlite3.connect(tmp_path / "unredirected" / name)) as db:
            db.execute("CREATE TABLE local (a)")
    answers = {
        "main: SELECT count(*), sum(who) FROM visit": (24, 84),
        "main: SELECT count(*) FROM schema_commit_mark WHERE typeof(inserted) = 'blob'": (12,),
        "notes: SELECT text FROM note": ("buy café",),
        "unused: SELECT count(*) FROM sqlite_schema WHERE tbl_name NOT GLOB 'schema_*'": (0,),
    }

    lines = check_members_with_snapshots(tmp_path, 6, "8a62d450e00edb2c", "1-51CCBC7200B4", answers)

    assert "redirected buy café False" in lines
    assert not list(program.iterdir())


ON_THE_ENGINE = """
import sys, dbaccessor
db = dbaccessor.connect(sys.argv[1], "127.0.0.1", autocommit=True)
db.execute("INSERT OR IGNORE INTO price VALUES (0.1 + 0.2)")
for sql in ("SELECT count(*), max(n) FROM visit", "SELECT label FROM price", "PRAGMA integrity_check"):
    print(db.execute(sql).fetchall())
dbaccessor.close_all()
"""


def test_data_from_a_distributions_libdqlite_keeps_its_rows_and_its_index_on_the_text_of_a_real(tmp_path: Path):
    """Debian 13's libdqlite 1.18.1 and SQLite 3.46.1 wrote this state directory, which includes a snapshot."""
    subprocess.run(["tar", "xf", RELEASED / "format-8" / "debian13.tar.gz", "-C", tmp_path], check=True)

    output = private_network.run_isolated(ON_THE_ENGINE, tmp_path)

    assert output.splitlines() == ["[(1500, 1500)]", "[('EUR 0.3',)]", "[('ok',)]"]
