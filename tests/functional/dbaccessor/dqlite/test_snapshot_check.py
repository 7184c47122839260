"""A node loads a snapshot if and only if its pages are intact."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from clusters.dqlite_nodes import InProcess, until
from dbaccessor import errors
from dbaccessor.dqlite.raft import disk_log, file_format, new_log, snapshot_file
from samples import awkward_content


def seed(nodes: InProcess, databases: dict[str, Path]) -> None:
    nodes.make(0)
    new_log.write(nodes.directory(0), nodes.ids[0], nodes.name(0), databases)


async def ask(nodes: InProcess, database: str, sql: str) -> list[tuple[object, ...]]:
    async with nodes.connect(await nodes.wait_for_leader()) as connection:
        await connection.open_database(database)
        return list((await connection.query(sql)).rows)


def test_node_starts_and_joins_whatever_the_database_contains(nodes: InProcess, tmp_path: Path):
    scripts = {name.replace(" ", "-"): script for name, script in awkward_content.SOUND.items()}
    seed(nodes, {name: awkward_content.write(tmp_path / name, script) for name, script in scripts.items()})

    async def play() -> None:
        nodes.start(0)
        nodes.start(1)
        await nodes.join(1)
        nodes.start(2)
        await nodes.join(2)
        await nodes.wait_for_equal_logs()
        nodes.stop(0)

        for name in scripts:
            assert await ask(nodes, name, "SELECT a FROM t NOT INDEXED") == [("x",)], name

    asyncio.run(play())


@pytest.mark.parametrize("damage", awkward_content.DAMAGES)
def test_node_does_not_start_on_a_damaged_page(
    nodes: InProcess, tmp_path: Path, caplog: pytest.LogCaptureFixture, damage: str
):
    sound = awkward_content.write_damaged(tmp_path / "sound", None)
    seed(nodes, {"sound": sound, "bad": awkward_content.write_damaged(tmp_path / "bad", damage)})

    with pytest.raises(errors.Refused, match="raft_start"):
        nodes.start(0)

    assert [r.args[0] for r in caplog.records if "cannot load" in r.msg] == ["bad"]


def test_follower_does_not_install_a_damaged_page(nodes: InProcess, tmp_path: Path, caplog: pytest.LogCaptureFixture):
    seed(nodes, {"bad": awkward_content.write_damaged(tmp_path / "sound", None)})
    nodes.start(0)
    # The leader reads the file again for each follower.
    damaged = awkward_content.write_damaged(tmp_path / "bad", "page used twice")
    snapshot_file.write(nodes.directory(0) / file_format.Listing.of(nodes.directory(0)).snapshot[3], {"bad": damaged})
    nodes.start(1)

    async def is_refused() -> bool:
        return "cannot load database bad from the snapshot" in caplog.text

    async def play() -> None:
        joining = asyncio.create_task(nodes.join(1))
        await until(is_refused, "the refusal")
        joining.cancel()
        await asyncio.gather(joining, return_exceptions=True)

    asyncio.run(play())


@pytest.mark.parametrize("index", [0, 1], ids=["of a restore", "of libdqlite"])
def test_checksum_of_a_snapshot_finds_a_changed_value(nodes: InProcess, tmp_path: Path, index: int):
    seed(nodes, {"main": awkward_content.write(tmp_path / "main", "CREATE TABLE t AS SELECT 'Qz7-Kx9_Wv3' AS a")})
    nodes.start(0)
    nodes.start(1)

    async def has_snapshot() -> str:
        return file_format.Listing.of(nodes.directory(index)).snapshot[3]

    asyncio.run(nodes.join(1))
    path = nodes.directory(index) / asyncio.run(until(has_snapshot, "a snapshot"))
    nodes.stop(index)
    path.write_bytes(path.read_bytes().replace(b"Kx9", b"Kx8"))

    assert "cannot be decompressed" in disk_log.read(nodes.directory(index)).damage
    with pytest.raises(errors.Refused):
        nodes.start(index)


@pytest.mark.parametrize("sql", ["PRAGMA quick_check", "PRAGMA integrity_check", "SELECT * FROM pragma_quick_check"])
def test_clients_quick_check_reports_the_real_result(nodes: InProcess, tmp_path: Path, sql: str):
    seed(nodes, {"main": awkward_content.write(tmp_path / "main", awkward_content.SOUND["false check"])})
    nodes.start(0)

    async def play() -> None:
        assert await ask(nodes, "main", sql) == [("CHECK constraint failed in t",)]
        async with nodes.connect(0) as connection:
            await connection.open_database("main")
            # More than 1,000 pages, so that a checkpoint empties the write-ahead log.
            await connection.execute("CREATE TABLE large AS SELECT zeroblob(5000000)")
        assert await ask(nodes, "main", sql) == [("CHECK constraint failed in t",)]

    asyncio.run(play())
