"""Operations on an embedded node through DbAccessor: backup, metrics, leaving, and continuing alone."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

import pytest

from clusters.embedded import FIRST, insert, on_one
from clusters.loopback import Cluster
from clusters.offline import hactl
from dbaccessor import errors
from dbaccessor.accessor import DbAccessor
from dbaccessor.backup import archive
from dbaccessor.modes import Mode
from message_facts import with_facts


@pytest.fixture
def cluster(tmp_path: Path):
    with Cluster(tmp_path, 88, mode=Mode.IN_PROCESS) as made:
        yield made


async def three_voters(cluster: Cluster) -> None:
    await asyncio.to_thread(cluster.wait, lambda: cluster.role_counts(0) == (3, 0, 0), "three voters")


def test_backup_holds_all_rows_and_failed_backup_replaces_nothing(cluster: Cluster, tmp_path: Path):
    file = tmp_path / "all.tar"

    async def play(accessor: DbAccessor) -> None:
        for number, name in enumerate(("m0", "m1")):
            await accessor.create_database(name, [FIRST])
            await insert(accessor, name, number)

        made = await accessor.backup(str(file))
        assert [entry.name for entry in made.databases] == ["controller", "m0", "m1"]
        assert (made.controller_id, made.version) == ("0", "7")
        before = file.read_bytes()
        with pytest.raises(errors.Refused, match="no database m2"):
            await accessor.backup(file, ["m1", "m2"])
        assert file.read_bytes() == before
        for named in (["m1"], ["m1", "m1"], "m1"):
            assert [entry.name for entry in (await accessor.backup(tmp_path / "one.tar", named)).databases] == ["m1"]

    on_one(cluster, play, version=7)

    assert file.stat().st_mode & 0o777 == 0o600
    assert sorted(path.name for path in tmp_path.glob("*.tar*")) == ["all.tar", "one.tar"]
    (folder := tmp_path / "unpacked").mkdir()
    _, files = archive.unpack(file, folder)
    with contextlib.closing(archive.open_database(files["m1"])) as found:
        assert found.execute("SELECT a, b FROM parent").fetchall() == [(1, "x")]


def test_a_backup_is_restored_into_a_stopped_member(cluster: Cluster, tmp_path: Path):
    file = tmp_path / "all.tar"

    async def save(accessor: DbAccessor) -> None:
        await accessor.create_database("m0", [FIRST])
        await insert(accessor, "m0", 1)
        await accessor.backup(file)
        await insert(accessor, "m0", 2)

    async def poll(accessor: DbAccessor) -> None:
        assert (await accessor.database("m0").read("SELECT a FROM parent")).rows == ((1,),)

    on_one(cluster, save)
    done = hactl("restore", str(file), "--into", str(cluster.state_dir(0)), "--put-aside")
    assert done.returncode == 0, done.stderr
    assert "machines" not in done.stderr, "an embedding service has no machines"
    on_one(cluster, poll)


def test_metrics_are_current_and_include_the_program_version(cluster: Cluster):
    async def play(accessor: DbAccessor) -> None:
        await accessor.create_database("m0", [FIRST])
        await insert(accessor, "m0", 1)
        text = accessor.metrics().decode()
        assert 'ha_controller_state{state="serving"} 1.0' in text
        assert 'ha_controller_info{controller_id="0",dqlite_version="' in text
        assert ',version="7"} 1.0' in text
        assert 'namespace="m0"' in text

    on_one(cluster, play, version=7)


def test_embedded_member_leaves_permanently_and_the_others_continue(cluster: Cluster):
    async def play() -> None:
        cluster.form(2)
        cluster.configure([0, 1, 2])
        async with DbAccessor(cluster.state_dir(2)) as accessor:
            await three_voters(cluster)
            with pytest.raises(errors.Refused, match="the cluster has a quorum"):
                await accessor.rebuild(force=True)
            for _ in range(2):
                await accessor.leave()
            await asyncio.to_thread(cluster.wait, lambda: set(cluster.roles(0)) == {0, 1}, "two members")
        async with DbAccessor(cluster.state_dir(2), ready_seconds=1):
            raise AssertionError("a node that left serves again")

    with pytest.raises(errors.NotReady, match="left the cluster permanently"):
        asyncio.run(play())


def test_the_last_member_does_not_leave(cluster: Cluster):
    async def play(accessor: DbAccessor) -> None:
        with pytest.raises(errors.NotReady, match=with_facts("cannot leave", "last member")):
            await accessor.leave()
        assert accessor.status()["state"] == "serving"

    on_one(cluster, play)


@pytest.mark.long
def test_embedded_member_without_quorum_rebuilds_on_request(cluster: Cluster):
    async def play() -> None:
        cluster.form(2)
        cluster.configure([0, 1, 2])
        async with DbAccessor(cluster.state_dir(2)) as accessor:
            await accessor.create_database("m0", [FIRST])
            await insert(accessor, "m0", 1)
            await three_voters(cluster)
            cluster.kill(0, 1)
            async with asyncio.timeout(40):
                while True:
                    try:
                        said = await accessor.rebuild(force=True)
                        break
                    except errors.Refused:  # It has not been silent for long enough yet.
                        await asyncio.sleep(0.2)
            assert "this node is now the only member" in said
            await insert(accessor, "m0", 2)
            assert (await accessor.database("m0").read("SELECT count(*) FROM parent")).rows == ((2,),)

    asyncio.run(play())
