"""Data of released versions is read completely: the state directories and a backup of each format in tests/golden."""

from __future__ import annotations

import asyncio
import contextlib
import gzip
import json
import subprocess
from pathlib import Path

import pytest

from clusters.loopback import Cluster
from clusters.offline import database, hactl
from dbaccessor.dqlite import native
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


@pytest.mark.long
@pytest.mark.parametrize("folder", EMBEDDED, ids=lambda path: path.name)
def test_the_state_directories_of_a_released_cluster_continue_with_every_row(cluster: Cluster, folder: Path):
    cluster.mode = Mode.IN_PROCESS
    for n in range(3):
        cluster.state_dir(n).mkdir(mode=0o700)
        subprocess.run(["tar", "xf", folder / f"embedded-{n}.tar.gz", "-C", cluster.state_dir(n)], check=True)
    cluster.configure([0, 1, 2], generation=2, bootstrapped=True, **{"cluster-uuid": "inventory-1"})

    cluster.start(0, 1, 2)
    cluster.wait(lambda: cluster.serving(0, 1, 2), "all serve")

    found = read(cluster, [0, 1, 2], "inventory", "SELECT name FROM item ORDER BY name")
    assert found == [[f"item of {n}"] for n in range(3)]


@pytest.mark.parametrize("folder", FORMATS, ids=lambda path: path.name)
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
import asyncio, pathlib, sys
import dbaccessor
from dbaccessor.cli import entry_point
from clusters.embedded_members import Members

def show(directory):
    db = dbaccessor.connect(directory)
    print("rows", db.execute("SELECT * FROM released").fetchall(), db.execute("SELECT * FROM job").fetchall())
    audit = dbaccessor.connect(directory, database="audit", autocommit=True)
    print("audit", [audit.execute(sql).fetchall() for sql in sys.argv[3:]])
    audit.execute("UPDATE counter SET n = n + 1")

async def watch(directory):
    async with await dbaccessor.connect_async(directory) as database:
        changes = database.watch("job", after="1-1F66DF2A8348")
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
    asyncio.run(watch(root / "2"))
    members.kill(0, 1, 2)
    dbaccessor.close_all()

    assert entry_point.main(["restore", str(root / "1"), str(backup), "--put-aside"]) == 0
    members.form(secret=None, members=listed)
    show(root / "1")
"""


@pytest.mark.long
def test_released_members_with_snapshots_keep_their_rows_and_their_watches(tmp_path: Path):
    folder = RELEASED / "format-5"
    unpack_members_of_connect(folder, tmp_path)
    audit = {
        "PRAGMA user_version": (5,),
        "SELECT * FROM entry": (1, "2026-01-02 03:04:05", "opened the café"),
        "SELECT rowid FROM found WHERE found MATCH 'cafe'": (1,),
        "SELECT n FROM counter": (5,),
    }
    if native.load().pinned:  # A distribution's SQLite may be too old for JSONB.
        audit["SELECT body->>'size' FROM document"] = (20,)

    said = private_network.run_isolated(WITH_SNAPSHOTS, tmp_path, folder / "connect-backup.tar.gz", *audit)

    lines = said.splitlines()
    assert "cluster 40f1bf29e29ee0c2 a b c" in lines
    assert "changes insert 1 insert 2 insert 3 update 1 delete 3" in lines
    assert lines.count(f"rows {VALUES} {JOBS}") == 2, said
    assert lines.count(f"audit {[[row] for row in audit.values()]}") == 2, said
