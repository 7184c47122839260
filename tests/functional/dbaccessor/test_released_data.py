"""Data from released versions is fully readable: the state directories and backups in tests/golden."""

from __future__ import annotations

import ast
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
from dbaccessor.state import commit_record
from dbaccessor.state.store import Store
from message_facts import has_facts
from system import private_network

RELEASED = Path(__file__).parents[2] / "golden" / "released-data"
FORMATS = sorted(RELEASED.iterdir(), key=lambda folder: int(folder.name.removeprefix("format-")))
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


def unpack(sample: Path, directory: Path) -> None:
    directory.mkdir(mode=0o700)
    subprocess.run(["tar", "xf", sample, "-C", directory], check=True)


def unpack_members_of_connect(folder: Path, root: Path) -> None:
    for n in range(3):
        unpack(folder / f"connect-{n}.tar.gz", root / str(n))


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
    assert sorted(path.name for path in program.iterdir()) == ["notes.db", "unused.db-wal"]


def test_members_from_0_11_0_keep_their_commit_index(tmp_path: Path):
    """Member 2 was killed, so its log is in an open segment."""
    unpack_members_of_connect(RELEASED / "format-9", tmp_path)

    for n in range(3):
        committed = commit_record.read(tmp_path / str(n), Store(tmp_path / str(n)).identity())

        assert (committed.index, committed.term) == (44, 1)


# `catalogue` was imported into the running cluster. The import of `orders` was killed after the first of two tables.
# The watch log of `account` has a pending entry for row 2, which an INSERT OR IGNORE left behind.
WITH_IMPORTS = """
import asyncio, contextlib, pathlib, sqlite3, sys, time
import dbaccessor.sqlite3
from dbaccessor import dbapi
from dbaccessor.cli import entry_point
from clusters.embedded_members import Members

def rows(name, sql):
    with contextlib.closing(dbaccessor.connect(member, database=name, autocommit=True)) as db:
        return db.execute(sql).fetchall()

def read_notes(**cluster):
    notes = root / "program" / "notes.db"
    with dbaccessor.sqlite3.redirect({notes: "notes"}, **cluster), contextlib.closing(sqlite3.connect(notes)) as db:
        return db.execute("SELECT * FROM note").fetchall()

def refusal(function, *arguments, **options):
    try:
        function(*arguments, **options)
    except (dbapi.Error, sqlite3.Error) as error:
        return str(error)
    return ""

async def replace_and_watch():
    async with await dbaccessor.connect_async(member) as database:
        # A backup has no watch log. On the disks, no watch starts before the write, so the stored triggers log it.
        position = "1-80D08E4B3566" if source == "disks" else await database.watch("account").start()
        await database.execute("REPLACE INTO account VALUES (4, 'bob', 4.5)")
        changes = []
        async with asyncio.timeout(30):
            async for change in database.watch("account", after=position):
                changes.append(f"{change.operation} {change.key[0]}")
                if change.key == (4,):
                    return changes

def wait_for_index_check():
    major, minor, patch = map(int, rows("controller", "SELECT sqlite_version()")[0][0].split("."))
    expected = sys.version_info.minor * 10_000_000 + major * 1_000_000 + minor * 1000 + patch
    deadline = time.monotonic() + 30
    while (recorded := rows("controller", "PRAGMA user_version")) != [(expected,)]:
        assert time.monotonic() < deadline, recorded
        time.sleep(0.1)

root, backup, source = pathlib.Path(sys.argv[1]), *sys.argv[2:]
member = root / "2"
options = {"secret": None, "members": ["a=127.0.0.1", "b=127.0.0.2", "c=127.0.0.3"]}
with Members(root) as members:
    members.addresses = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
    if source == "backup":
        assert entry_point.main(["restore", str(root / "1"), backup, "--put-aside"]) == 0
    members.form(**options)
    status = members.wait_for_status(2, lambda status: status["cluster"] and status["cluster"]["health"] == "healthy")
    wait_for_index_check()
    indexed = "SELECT id FROM account INDEXED BY account_rounded WHERE round(balance, 2) = round(2.675, 2)"
    found = {
        "cluster": status["cluster"]["id"],
        "released": rows("main", "SELECT * FROM released"),
        "accounts": rows("main", "SELECT * FROM account"),
        "indexed": rows("main", indexed),
        "changes": asyncio.run(replace_and_watch()),
        "catalogue": rows("catalogue", "SELECT * FROM product"),
        "other cluster": refusal(read_notes, directory=root / "other", address="127.0.0.4"),
        "notes": read_notes(directory=member),
        "reserved": rows("controller", "SELECT * FROM namespace_import"),
        "creation": refusal(dbaccessor.connect, **members.arguments(2) | options, database="orders", start_seconds=2),
    }
    assert entry_point.main(["import", "--database", "orders", str(member), str(root / "orders.db")]) == 0
    found["orders"] = rows("orders", "SELECT * FROM early UNION ALL SELECT * FROM late")
    found["still reserved"] = rows("controller", "SELECT * FROM namespace_import")
print(found)
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("source", "earlier_changes"),
    [("disks", ["insert 1", "insert 2", "delete 1", "insert 3"]), ("backup", [])],
    ids=["disks", "backup"],
)
def test_members_from_0_11_0_keep_their_imports_watches_and_marker(tmp_path: Path, source, earlier_changes):
    folder = RELEASED / "format-9"
    unpack_members_of_connect(folder, tmp_path)
    unpack(folder / "redirect.tar.gz", tmp_path / "program")
    with contextlib.closing(sqlite3.connect(tmp_path / "orders.db")) as db:
        db.executescript("CREATE TABLE early AS SELECT 2, 'tea'; CREATE TABLE late AS SELECT 3, 'milk'")

    output = private_network.run_isolated(WITH_IMPORTS, tmp_path, folder / "connect-backup.tar.gz", source)

    found = ast.literal_eval(output.splitlines()[-1])
    assert found["cluster"] == "e9260decfca1bd99"
    assert found["released"] == VALUES
    assert found["accounts"] == [(2, "bob", 2.675), (3, "ann", 3.5)]
    assert found["indexed"] == [(2,)]
    assert found["changes"] == [*earlier_changes, "delete 2", "insert 4"]
    assert found["notes"] == [("buy café",)]
    assert has_facts(found["other cluster"], "notes.db", "e9260decfca1bd99")
    assert found["catalogue"] == [(1, "café")]
    assert found["reserved"] == [("orders", "import-16a6a06945648502")]
    assert found["creation"], "a program created the reserved database"
    assert (found["orders"], found["still reserved"]) == ([(2, "tea"), (3, "milk")], [])


# This member bootstrapped a cluster on a new disk, and its former cluster then contacted it. The sample has no `tls/`.
CLAIMED = """
import pathlib, sys
import dbaccessor
from dbaccessor.cli import entry_point
from clusters.embedded_members import Members

def find_claims(status):
    return [problem["parameters"]["id"] for problem in status["problems"] if problem["code"] == "claimed"]

root = pathlib.Path(sys.argv[1])
with Members(root) as members:
    members.addresses = ["127.0.0.1"]
    members.start(0)
    status = members.wait_for_status(0, lambda status: find_claims(status) or status["state"] == "serving")
    print(status["state"], *find_claims(status))
    members.kill(0)

    assert entry_point.main(["recover", str(root / "0"), "--apply"]) == 0
    members.form()
    print(dbaccessor.connect(root / "0").execute("SELECT * FROM released").fetchall())
"""


@pytest.mark.long
def test_a_claimed_member_from_0_11_0_stays_stopped_until_it_is_recovered(tmp_path: Path):
    unpack(RELEASED / "format-9" / "claimed.tar.gz", tmp_path / "0")

    lines = private_network.run_isolated(CLAIMED, tmp_path).splitlines()

    assert (lines[0], lines[-1]) == ("waiting 127.0.0.3", str(VALUES))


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
