"""The members of 0.12.0 keep their data history, their split transactions and their unfinished operations.

In the sample, a transaction in five parts filled `large` with 100 rows, two of which were then deleted. Next, `scratch`
was dropped and `catalogue` was replaced. After a restart and a backup, a replacement of `orders` was interrupted.
Finally, all members were killed while the leader, member 2, had the first two parts of another transaction.
"""

import ast
import contextlib
import shutil
import sqlite3
import subprocess
from pathlib import Path

import pytest

from clusters import parts
from dbaccessor.cli import entry_point
from message_facts import has_facts
from system import private_network

SAMPLE = Path(__file__).parents[3] / "golden" / "released-data" / "format-10"
BEFORE_FILLING = "2027-01-09T17:47:59.085+00:00"
BEFORE_DELETING = "2027-01-09T17:48:03.199+00:00"
AFTER_REPLACING = "2027-01-09T17:48:07.892+00:00"
VALUES = [(1, "café ☕ 漢字", 0.1, b"\x00\xff"), (2, None, -1e308, None), (2**63 - 1, "", 3.0, b"")]
PAGES = "SELECT count(*), total(content = format('%.*c', 50000, char(97 + n % 26))) FROM page"

CONTINUE = """
import asyncio, contextlib, pathlib, sys
import dbaccessor
from dbaccessor.cli import entry_point
from clusters.embedded_members import Members

def rows(name, sql, **options):
    with contextlib.closing(dbaccessor.connect(member, database=name, autocommit=True, **options)) as db:
        return db.execute(sql).fetchall()

def refusal(function, *arguments, **options):
    try:
        function(*arguments, **options)
    except dbaccessor.dbapi.Error as error:
        return str(error)
    return ""

async def replace_and_watch():
    async with await dbaccessor.connect_async(member) as database:
        # A backup has no watch log. On the disks, no watch starts before the write, so the stored triggers log it.
        position = "1-9A3C6531458B" if source == "disks" else await database.watch("account").start()
        await database.execute("REPLACE INTO account VALUES (4, 'bob')")
        changes = []
        async with asyncio.timeout(30):
            async for change in database.watch("account", after=position):
                changes.append(f"{change.operation} {change.key[0]}")
                if change.key == (4,):
                    return changes

root, backup, source, pages = pathlib.Path(sys.argv[1]), *sys.argv[2:]
member = root / "2"
options = {"secret": None, "members": ["a=127.0.0.1", "b=127.0.0.2", "c=127.0.0.3"]}
with Members(root) as members:
    members.addresses = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
    if source == "backup":
        assert entry_point.main(["restore", str(root / "1"), backup, "--put-aside"]) == 0
    members.form(**options)
    status = members.wait_for_status(2, lambda status: status["cluster"] and status["cluster"]["health"] == "healthy")
    results = {
        "cluster": status["cluster"]["id"],
        "released": rows("main", "SELECT * FROM released"),
        "jobs": rows("main", "SELECT * FROM job"),
        "changes": asyncio.run(replace_and_watch()),
        "pages": rows("large", pages),
        "catalogue": rows("catalogue", "SELECT * FROM product"),
        "scratch": refusal(dbaccessor.connect, **members.arguments(2) | options, database="scratch", start_seconds=2),
    }
    if source == "disks":
        results["replacing"] = refusal(rows, "orders", "SELECT * FROM item", wait_seconds=2)
        (old_copy,) = (root / "0" / "replaced").glob("orders-*")
        assert entry_point.main(["import", "--database", "orders", "--replace", str(member), str(old_copy)]) == 0
    results["orders"] = rows("orders", "SELECT * FROM item")
print(results)
"""


def unpack(name, directory):
    directory.mkdir(mode=0o700)
    subprocess.run(["tar", "xf", SAMPLE / f"{name}.tar.gz", "-C", directory], check=True)
    return directory


def export(directory, database, time, sql):
    """Query a stopped member's history. A running member would delete it, because it has expired."""
    file = directory.with_name("export.sqlite")
    file.unlink(missing_ok=True)
    assert entry_point.main(["export", str(directory), str(file), "--database", database, "--at", time]) == 0
    with contextlib.closing(sqlite3.connect(file)) as db:
        return db.execute(sql).fetchall()


@pytest.mark.parametrize("is_compressed", [False, True], ids=["plain", "compressed"])
def test_the_history_yields_each_database_as_it_was(tmp_path, is_compressed):
    member = unpack("connect-2", tmp_path / "2")
    if is_compressed:
        shutil.rmtree(member / "dqlite")
        subprocess.run(["gzip", *member.glob("data-history/*/2-*")], check=True)

    times = (BEFORE_FILLING, BEFORE_DELETING, AFTER_REPLACING)
    assert [export(member, "large", time, PAGES) for time in times] == [[(0, 0)], [(100, 100)], [(98, 98)]]
    assert [export(member, "catalogue", time, "SELECT * FROM product") for time in times[1:]] == [
        [("old",)],
        [("new",)],
    ]
    assert export(member, "scratch", BEFORE_DELETING, "SELECT * FROM note") == [("café",)]


def test_a_history_that_begins_with_a_snapshot_is_readable(tmp_path):
    """This unit received the table in a restore."""
    unit = unpack("charm-0", tmp_path / "0")

    assert export(unit, "controller", "2027-01-09T17:49:15+00:00", "SELECT * FROM released") == VALUES


@pytest.mark.parametrize("source", ["disks", pytest.param("backup", marks=pytest.mark.long)])
def test_the_members_continue_with_the_committed_parts_and_without_the_pending_ones(tmp_path, source):
    for n in range(3):
        unpack(f"connect-{n}", tmp_path / str(n))
    assert parts.count_pending(tmp_path / "2" / "dqlite", "large") == 2

    output = private_network.run_isolated(CONTINUE, tmp_path, SAMPLE / "connect-backup.tar.gz", source, PAGES)

    results = ast.literal_eval(output.splitlines()[-1])
    assert results["cluster"] == "a08f77c9f444a2b8"
    assert results["released"] == VALUES
    assert results["jobs"] == [(1, 1, "2026-01-02 03:04:05"), (2, None, None)]
    earlier_changes = ["insert 1", "insert 2", "delete 1", "insert 3"] if source == "disks" else []
    assert results["changes"] == [*earlier_changes, "delete 2", "insert 4"]
    assert results["pages"] == [(98, 98)]
    assert results["catalogue"] == [("new",)]
    assert has_facts(results["scratch"], "scratch", "dropped")
    assert source == "backup" or has_facts(results["replacing"], "being replaced")
    assert results["orders"] == [(1, "old")]
