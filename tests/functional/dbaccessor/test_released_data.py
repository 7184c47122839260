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
from dbaccessor.modes import Mode
from system import private_network

RELEASED = Path(__file__).parents[2] / "golden" / "released-data"
FORMATS = sorted(RELEASED.iterdir())
EMBEDDED = [folder for folder in FORMATS if (folder / "embedded-0.tar.gz").exists()]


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


# The member `d` has replaced 127.0.0.3, which the other two still have in their list. It was killed with its copy.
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
    values = [(1, "café ☕ 漢字", 0.1, b"\x00\xff"), (2, None, -1e308, None), (2**63 - 1, "", 3.0, b"")]
    jobs = [(1, 1, "2026-01-02 03:04:05"), (2, None, None)]

    said = private_network.run_isolated(REPLACED, tmp_path, folder / "connect-backup.tar.gz").splitlines()

    assert "cluster 626e477fbcaf6c41 127.0.0.1 127.0.0.2 d" in said
    assert "changes insert 1 insert 2 insert 3 update 1 delete 3" in said
    assert said.count(f"rows {values} {jobs}") == 2, said
