"""`hactl backup` on running controllers, and `hactl restore` into one controller, whose cluster then grows."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import sqlite3
import stat
import tarfile
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusters.embedded import OnHandles
from clusters.loopback import Cluster
from clusters.offline import database, hactl, insert, json_output, rows
from dbaccessor import errors
from dbaccessor.backup import archive
from dbaccessor.schema import Patch
from injection.stepwise import enumerate_steps
from message_facts import has_facts


@pytest.fixture
def cluster(tmp_path: Path):
    with Cluster(tmp_path) as made:
        yield made


def run_sql(cluster: Cluster, numbers: list[int], *statements: str, name: str = "t") -> None:
    async def inside() -> None:
        where = database(cluster, numbers, name)
        for sql in statements:

            async def do(tx, sql=sql):
                await tx.execute(sql)

            await where.run(do, deadline_seconds=20)
        where.close()

    asyncio.run(inside())


@contextlib.contextmanager
def two_counters(cluster: Cluster, numbers: list[int]) -> Iterator[list[int]]:
    """Run a writer that increments two counters together, in distant rows. Yield its transaction count."""
    run_sql(
        cluster,
        numbers,
        "CREATE TABLE c (name TEXT PRIMARY KEY, n INTEGER NOT NULL, filler TEXT NOT NULL)",
        "INSERT INTO c VALUES ('a', 0, ''), ('b', 0, '')",
        "INSERT INTO c SELECT hex(randomblob(8)), 0, hex(randomblob(300)) FROM json_each('[1,2,3,4,5,6,7,8,9]'), "
        "json_each('[1,2,3,4,5,6,7,8,9]'), json_each('[1,2,3,4,5,6,7,8,9]')",
    )
    done, stop = [0], threading.Event()

    async def write() -> None:
        where = database(cluster, numbers)

        async def both(tx):
            await tx.execute("UPDATE c SET n = n + 1 WHERE name = 'a'")
            await tx.execute("UPDATE c SET n = n + 1, filler = hex(randomblob(300)) WHERE rowid % 50 = 1")
            await tx.execute("UPDATE c SET n = (SELECT n FROM c WHERE name = 'a') WHERE name = 'b'")

        while not stop.is_set():
            with contextlib.suppress(errors.Indefinite):
                await where.run(both, deadline_seconds=20)
                done[0] += 1
        where.close()

    thread = threading.Thread(target=lambda: asyncio.run(write()))
    thread.start()
    try:
        yield done
    finally:
        stop.set()
        thread.join()


def counters(archive: Path, folder: Path) -> tuple[int, int]:
    folder.mkdir()
    file = folder / "t.sqlite"
    with tarfile.open(archive) as tar, tar.extractfile("databases/t.sqlite") as content:  # type: ignore[union-attr]
        file.write_bytes(content.read())
    with contextlib.closing(sqlite3.connect(f"file:{file}?mode=ro&immutable=1", uri=True)) as found:
        return tuple(n for (n,) in found.execute("SELECT n FROM c WHERE name IN ('a', 'b') ORDER BY name"))  # type: ignore[return-value]


def test_backup_under_writes_is_consistent_per_database(cluster, tmp_path: Path):
    cluster.form(3)
    with two_counters(cluster, [0, 1, 2]) as done:
        seen = []
        for round_ in range(2):
            before = done[0]
            file = tmp_path / f"{round_}.tar"
            # Asked on each controller in turn: the leader gives the content, whoever is asked.
            made = hactl(
                "--state-dir",
                cluster.state_dir(round_),
                "backup",
                file,
                "--namespace",
                "t",
                "--namespace",
                "controller",
                "--unlisted",
            )
            assert made.returncode == 0, made.stderr
            a, b = counters(file, tmp_path / f"x{round_}")
            assert a == b
            assert a >= before, "the backup must hold every write acknowledged before it began"
            seen.append(a)
    assert seen == sorted(seen)
    assert seen[0] < seen[-1], "the writer wrote meanwhile"
    assert stat.S_IMODE((tmp_path / "0.tar").stat().st_mode) == 0o600


RICH = (
    "CREATE TABLE plain (a, b)",
    "INSERT INTO plain (rowid, a, b) VALUES (5, 1, 'x'), (500, NULL, x'00ff'), (-1, 1.5, char(97, 1 - 1, 98, 99))",
    "CREATE TABLE keyed (k TEXT PRIMARY KEY, v) WITHOUT ROWID",
    "INSERT INTO keyed VALUES ('z', 1), ('a', 2)",
    "CREATE TABLE counted (id INTEGER PRIMARY KEY AUTOINCREMENT, a)",
    "INSERT INTO counted (id, a) VALUES (41, 'gone')",
    "DELETE FROM counted",
    "CREATE TABLE child (p TEXT REFERENCES parent (id), n)",
    "CREATE TABLE parent (id TEXT PRIMARY KEY)",
    "INSERT INTO parent VALUES ('one')",
    "INSERT INTO child VALUES ('one', 1)",
    "CREATE INDEX by_b ON plain (b)",
    "CREATE VIEW seen AS SELECT a FROM plain",
    "CREATE TRIGGER follow AFTER INSERT ON keyed BEGIN INSERT INTO plain (a) VALUES (new.k); END",
    # The last one has many rows.
    """INSERT INTO plain (a, b) WITH RECURSIVE c(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM c LIMIT 1500)
    SELECT n, hex(randomblob(400)) FROM c""",
)


def back_up(cluster: Cluster, n: int, file: Path) -> Path:
    wanted = ("--namespace", "controller", "--namespace", "t", "--unlisted")
    made = hactl("--state-dir", cluster.state_dir(n), "backup", file, *wanted)
    assert made.returncode == 0, made.stderr
    return file


def content_of(file: Path, folder: Path) -> dict:
    folder.mkdir()
    _, files = archive.unpack(file, folder)
    with contextlib.closing(archive.open_database(files["t"])) as found:
        schema = dict(found.execute("SELECT name, sql FROM sqlite_schema"))
        tables = {
            t: found.execute(f"SELECT rowid, * FROM {t}").fetchall() for t in ("plain", "counted", "child", "parent")
        }
        tables["keyed"] = found.execute("SELECT * FROM keyed").fetchall()
        return {**schema, **tables, "next": found.execute("SELECT * FROM sqlite_sequence").fetchall()}


def test_restored_cluster_has_the_backup_rows_and_grows(cluster, tmp_path: Path):
    cluster.form(1)
    run_sql(cluster, [0], *RICH)
    file = back_up(cluster, 0, tmp_path / "b.tar")
    insert(cluster, [0], range(3))  # After the backup: gone by the restore, and said to be in aside/.
    running = hactl("restore", file, "--partial", "--into", cluster.state_dir(0), "--put-aside")
    assert (running.returncode, "stop it first" in running.stderr) == (1, True)
    cluster.kill(0)

    unasked = hactl("restore", file, "--partial", "--into", cluster.state_dir(0))
    assert (unasked.returncode, "--put-aside" in unasked.stderr) == (1, True)
    ran = hactl("restore", file, "--partial", "--into", cluster.state_dir(0), "--put-aside", "--format", "json")
    assert "their instances keep running" in ran.stderr
    done = json_output(ran)
    assert done["cluster-uuid"] == "loopback"
    assert done["epoch"]["number"] == 2
    assert done["rows"]["t"] > 1500

    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), "it serves")
    cluster.configure(range(2))
    cluster.start(1)
    cluster.wait(lambda: cluster.role_counts(0) == (2, 0, 0) and cluster.serving(0, 1), "it grows", 60)
    again = back_up(cluster, 1, tmp_path / "again.tar")
    assert content_of(again, tmp_path / "y") == content_of(file, tmp_path / "x")
    insert(cluster, [0, 1], [7])
    assert rows(cluster, [0, 1]) == [7]


def left_behind_with_a_backup(cluster: Cluster, tmp_path: Path) -> Path:
    """Make a backup, then let controller 0 die and controller 1 continue alone in a new epoch. Return the backup."""
    cluster.form(2)
    insert(cluster, [0, 1], range(3))
    file = back_up(cluster, 0, tmp_path / "b.tar")
    cluster.kill(0)
    cluster.wait(lambda: cluster.request(1, "POST", "/rebuild", 30, {"force": True})[1]["done"], "1 goes on alone")
    insert(cluster, [1], range(3, 6))
    return file


@pytest.mark.long
def test_restore_epoch_exceeds_the_configured_db_epoch(cluster, tmp_path: Path):
    file = left_behind_with_a_backup(cluster, tmp_path)
    cluster.configure(range(2), **{"db-epoch": cluster.epoch(1)})
    cluster.terminate(1)

    restored = json_output(
        hactl("restore", file, "--partial", "--into", cluster.state_dir(0), "--put-aside", "--format", "json"),
    )

    assert restored["epoch"]["number"] == 3
    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), "it serves")
    cluster.start(1)
    cluster.wait(lambda: cluster.role_counts(0) == (2, 0, 0) and cluster.serving(0, 1), "the other joins anew", 60)
    assert rows(cluster, [0, 1]) == list(range(3))


@pytest.mark.long
def test_forced_restore_supersedes_the_epoch_of_a_live_cluster(cluster, tmp_path: Path):
    file = left_behind_with_a_backup(cluster, tmp_path)
    words = ("restore", file, "--partial", "--into", cluster.state_dir(0), "--put-aside", "--format", "json")
    refused = hactl(*words)
    assert (refused.returncode, "that cluster is still running" in refused.stderr) == (1, True), refused.stderr

    restored = json_output(hactl(*words, "--force"))

    assert restored["epoch"]["number"] == 3
    cluster.start(0)
    cluster.wait(lambda: cluster.role_counts(0) == (2, 0, 0) and cluster.serving(0, 1), "the other joins anew", 60)
    assert rows(cluster, [0, 1]) == list(range(3))


def test_restore_works_after_the_only_autoincrement_table_was_dropped(cluster, tmp_path: Path):
    cluster.form(1)
    run_sql(
        cluster,
        [0],
        "CREATE TABLE counted (id INTEGER PRIMARY KEY AUTOINCREMENT)",
        "INSERT INTO counted VALUES (NULL)",
        "CREATE TABLE other (x)",
        "DROP TABLE counted",
    )
    file = back_up(cluster, 0, tmp_path / "b.tar")
    cluster.kill(0)

    ran = hactl("restore", file, "--partial", "--into", cluster.state_dir(0), "--put-aside")

    assert ran.returncode == 0, ran.stderr


def test_listed_but_uncreated_database_is_backed_up_empty(cluster, tmp_path: Path):
    cluster.form(1)
    run_sql(cluster, [0], "CREATE TABLE t (n)", "INSERT INTO t VALUES (1)")
    run_sql(
        cluster,
        [0],
        "INSERT INTO namespace_list (namespace, incarnation) VALUES ('ghost', 'x'), ('t', 'y')",
        name="controller",
    )
    file = tmp_path / "b.tar"

    def patches_of_ghost(file: Path) -> list[int | None]:
        made = json_output(hactl("--state-dir", cluster.state_dir(0), "backup", file, "--format", "json"))
        return [d["patches"] for d in made["databases"] if d["name"] == "ghost"]

    assert patches_of_ghost(file) == [None]
    cluster.kill(0)
    done = json_output(
        hactl("restore", file, "--partial", "--into", cluster.state_dir(0), "--put-aside", "--format", "json")
    )
    assert (done["rows"]["ghost"], done["rows"]["t"]) == (0, 1)
    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), "it serves")

    assert patches_of_ghost(tmp_path / "again.tar") == [None]


ACTS = Patch(1, "0001-acts.sql", ("CREATE TABLE act (n INTEGER NOT NULL PRIMARY KEY)",))
LATER = Patch(2, "0002-later.sql", ("ALTER TABLE act ADD COLUMN note TEXT NOT NULL DEFAULT 'x'",))


async def acts(cluster: Cluster, patches: list[Patch], values: list[int] | None = None) -> list[tuple]:
    """Create the "acts" database as at every startup. If there are values, recreate it and insert them first."""
    handles = {name: database(cluster, [0], name) for name in ("controller", "acts")}
    namespaces = OnHandles(handles.__getitem__)
    if values is not None:
        await namespaces.delete("acts", deadline_seconds=20)
    await namespaces.create("acts", patches, deadline_seconds=20)

    async def fill(tx):
        for value in values or []:
            await tx.execute("INSERT INTO act (n) VALUES (?)", (value,))

    await handles["acts"].run(fill, deadline_seconds=20)
    columns = "n, note" if LATER in patches else "n"
    found = await handles["acts"].read(f"SELECT {columns} FROM act ORDER BY n", deadline_seconds=20)
    for handle in handles.values():
        handle.close()
    return list(found.rows)


@pytest.mark.parametrize("wanted", [("acts",), pytest.param(("controller", "acts"), marks=pytest.mark.long)])
def test_database_missing_from_archive_list_is_usable_after_restore(cluster, tmp_path: Path, wanted: tuple[str, ...]):
    cluster.form(1)
    assert asyncio.run(acts(cluster, [ACTS], [1, 2])) == [(1,), (2,)]
    if "controller" in wanted:  # As when it is deleted and created again between the two snapshots.
        other = "UPDATE namespace_list SET incarnation = 'other' WHERE namespace = 'acts'"
        run_sql(cluster, [0], other, name="controller")
    words = [word for name in wanted for word in ("--namespace", name)]
    assert hactl("--state-dir", cluster.state_dir(0), "backup", tmp_path / "b.tar", *words).returncode == 0
    cluster.kill(0)

    ran = hactl(
        "restore", tmp_path / "b.tar", "--partial", "--into", cluster.state_dir(0), "--put-aside", "--format", "json"
    )

    assert json_output(ran)["rows"].keys() == set(wanted)
    assert "acts: added to the database list" in ran.stderr
    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), "it serves")
    listed = json_output(hactl("--state-dir", cluster.state_dir(0), "sql", "--format", "json", ".namespaces"))
    assert "acts" in str(listed)
    assert asyncio.run(acts(cluster, [ACTS, LATER])) == [(1, "x"), (2, "x")]


def test_backup_of_misspelled_database_is_refused_and_creates_none(cluster, tmp_path: Path):
    cluster.form(1)
    for _ in range(2):
        slip = hactl("--state-dir", cluster.state_dir(0), "backup", tmp_path / "b.tar", "--namespace", "slip")
        assert (slip.returncode, "no backup was made" in slip.stderr) == (1, True), slip.stderr


def test_restore_bootstraps_another_cluster_only_with_new_cluster(cluster, tmp_path: Path):
    cluster.form(1)
    insert(cluster, [0], range(4))
    file = back_up(cluster, 0, tmp_path / "b.tar")
    cluster.kill(0)
    cluster.configure([5], told=[5], **{"cluster-uuid": "other", "bootstrap-controller": "5"})

    refused = hactl("restore", file, "--partial", "--into", cluster.state_dir(5))
    assert (refused.returncode, "--new-cluster" in refused.stderr) == (1, True)
    assert hactl("restore", file, "--partial", "--into", cluster.state_dir(5), "--new-cluster").returncode == 0
    cluster.start(5)
    cluster.wait(lambda: cluster.serving(5), "it serves")
    assert cluster.status(5)["cluster"]["uuid"] == "other"
    assert cluster.status(5)["cluster"]["dropped"] == []
    assert rows(cluster, [5]) == list(range(4))


def test_restore_accepts_special_characters_in_the_directory_name(cluster, tmp_path: Path):
    cluster.form(1)
    insert(cluster, [0], range(4))
    file = back_up(cluster, 0, tmp_path / "b.tar")

    cluster.kill(0)
    done = json_output(hactl("restore", file, "--partial", "--into", tmp_path / "a%20b#c?d", "--format", "json"))

    assert done["rows"]["t"] == 4
    assert done["rows"]["controller"] > 0
    assert [path.name for path in tmp_path.iterdir() if path.name.startswith("a")] == ["a%20b#c?d"]


def test_a_torn_or_garbled_archive_is_refused_by_name(cluster, tmp_path: Path):
    cluster.form(1)
    insert(cluster, [0], range(4))
    content = back_up(cluster, 0, tmp_path / "b.tar").read_bytes()
    bad = tmp_path / "bad.tar"

    garbled = bytearray(content)
    garbled[len(content) // 2] ^= 4
    for wrong in (content[: len(content) // 2], garbled):
        bad.write_bytes(wrong)
        checked = hactl("backup", "--check", bad)
        assert (checked.returncode, str(bad) in checked.stderr) == (1, True)
    assert hactl("restore", bad, "--into", tmp_path / "fresh").returncode == 1
    assert not (tmp_path / "fresh" / "identity.json").exists()


@pytest.mark.long
def test_a_restore_killed_at_any_step_leaves_the_old_data_or_the_new(tmp_path: Path):
    with Cluster(tmp_path / "source") as source:
        source.form(1)
        insert(source, [0], [1, 2])
        file = back_up(source, 0, tmp_path / "b.tar")

    def run(cluster: Cluster, step: int) -> bool:
        cluster.form(1)
        insert(cluster, [0], [9])
        cluster.kill(0)
        done = hactl("restore", file, "--partial", "--into", cluster.state_dir(0), "--put-aside", "--force", crash=step)
        crashed = done.returncode == -signal.SIGKILL
        assert crashed or done.returncode == 0, done.stderr
        cluster.start(0)
        cluster.wait(lambda: cluster.serving(0), f"it serves after a kill at step {step}", 60)
        assert rows(cluster, [0]) == ([9] if cluster.epoch(0) == 1 else [1, 2])
        left = {p.name for p in cluster.state_dir(0).iterdir()}
        assert not left & {"journal.json", "dqlite.new", "dqlite.unpacked"}
        return crashed

    assert enumerate_steps(tmp_path, run, at_once=4) > 10, "the steps of a restore were counted"


def test_a_backup_without_a_leader_is_refused_and_leaves_no_file(cluster, tmp_path: Path):
    cluster.constants["dbaccessor.client.aio.namespaces.Databases.names.deadline_seconds"] = 1.0
    cluster.form(2)
    cluster.kill(1)
    file = tmp_path / "b.tar"
    file.write_text("the backup of yesterday")

    made = hactl("--state-dir", cluster.state_dir(0), "backup", file)

    assert (made.returncode, "no backup was made" in made.stderr) == (4, True), made.stderr
    assert file.read_text() == "the backup of yesterday"
    assert [p.name for p in tmp_path.iterdir() if p.name.startswith(".b.tar")] == []


def test_backup_of_an_unknown_database_is_refused_by_name(cluster, tmp_path: Path):
    cluster.form(1)
    asked = ("--state-dir", cluster.state_dir(0), "backup", tmp_path / "b.tar", "--namespace", "controller")

    made = hactl(*asked, "--namespace", "nowhere")

    assert made.returncode == 1
    assert has_facts(made.stderr, "no database nowhere", "controller")
    assert not (tmp_path / "b.tar").exists()
    assert hactl(*asked).returncode == 0


def test_restore_on_a_spare_machine_is_refused_while_the_original_serves(cluster, tmp_path: Path):
    cluster.form(1)
    insert(cluster, [0], range(2))
    file = back_up(cluster, 0, tmp_path / "b.tar")
    words = ("restore", file, "--partial", "--into", tmp_path / "spare", "--format", "json")

    refused = hactl(*words)

    assert (refused.returncode, "the backup's member 0 at" in refused.stderr) == (1, True), refused.stderr
    assert not (tmp_path / "spare").exists()
    copy, own = json_output(hactl(*words, "--new-cluster")), cluster.status(0)["cluster"]
    assert copy["cluster-uuid"] != own["uuid"] and not copy["epoch"]["tag"].startswith(own["id"])
