"""One real node: bootstrapping, starting, stopping, refusing to start, and recovering."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import logging
import os
import re
import resource
import subprocess
import sys
import time
from pathlib import Path

import pytest

from clusters import dqlite_nodes
from clusters.dqlite_nodes import InProcess, until
from dbaccessor import errors
from dbaccessor.dqlite import library_file, node, node_dir
from dbaccessor.dqlite.protocol.connection import Member, Role
from dbaccessor.dqlite.raft import disk_log, new_log


def test_bootstrapped_cluster_has_one_voter_with_the_random_id(nodes: InProcess):
    nodes.found()

    async def poll() -> tuple[int, tuple[Member, ...]]:
        return await nodes.wait_for_leader(), await nodes.members()

    leader, members = asyncio.run(poll())

    assert leader == 0
    assert members == (Member(nodes.ids[0], nodes.name(0), Role.VOTER),)


def test_the_library_reads_a_new_log_as_one_entry_of_term_one(tmp_path: Path):
    new_log.write(tmp_path, 4711, "controller-0-4711")

    assert node.last_entry(tmp_path, 4711, "controller-0-4711") == disk_log.LastEntry(index=1, term=1)
    assert disk_log.last_entry_on_disk(tmp_path) == disk_log.LastEntry(index=1, term=1)


def test_empty_directory_bootstraps_a_cluster_only_with_a_bootstrap_id(nodes: InProcess):
    nodes.ids = {0: node.new_id(), 1: 1}
    nodes.start(0)
    nodes.start(1)

    async def poll() -> None:
        # The founding id shows that this test would see a second cluster: it leads within milliseconds.
        assert await nodes.wait_for_leader() == 1
        deadline = time.monotonic() + 1.5
        async with nodes.connect(0) as connection:
            while time.monotonic() < deadline:
                assert await connection.leader() is None
                assert await connection.cluster() == ()
                await asyncio.sleep(0.02)
            with pytest.raises(errors.NotLeader):
                await connection.open_database("data")
                await connection.query("SELECT 1")  # Older libraries open it, and say so only now.

    asyncio.run(poll())


def test_wiped_bootstrap_node_does_not_create_a_second_cluster(nodes: InProcess):
    nodes.found()
    asyncio.run(nodes.wait_for_leader())
    nodes.stop(0)
    for file in nodes.directory(0).iterdir():
        file.unlink()
    assert not node_dir.has_data(nodes.directory(0))

    nodes.start(0)

    async def poll() -> None:
        deadline = time.monotonic() + 1.5
        async with nodes.connect(0) as connection:
            while time.monotonic() < deadline:
                assert await connection.leader() is None
                await asyncio.sleep(0.02)
            assert await connection.cluster() == ()

    asyncio.run(poll())
    nodes.stop(0)
    assert not node_dir.has_data(nodes.directory(0))


def test_a_node_starts_again_after_a_stop_with_the_same_object_and_address(nodes: InProcess):
    founded = nodes.found()
    for _ in range(3):
        founded.stop()
        assert not founded.running
        founded.stop()
        founded.start()
        assert asyncio.run(nodes.wait_for_leader()) == 0

    with pytest.raises(errors.Refused, match="already running"):
        founded.start()


def test_a_directory_that_another_node_uses_is_not_ready(nodes: InProcess):
    nodes.found()
    rival = node.Node(
        nodes.ids[0], nodes.name(0), nodes.directory(0), bind_address="@rival-of-a-test", connect=nodes.dial
    )

    with pytest.raises(errors.NotReady, match="is using"):
        rival.start()
    with pytest.raises(errors.NotReady, match="is using"):
        node.recover(nodes.directory(0), nodes.ids[0], nodes.name(0))
    with pytest.raises(errors.NotReady, match="is using"):
        node.last_entry(nodes.directory(0), nodes.ids[0], nodes.name(0))

    nodes.stop(0)
    rival.start()
    rival.stop()


def test_a_corrupt_segment_is_refused_and_kept(nodes: InProcess):
    founded = nodes.found()
    asyncio.run(nodes.wait_for_leader())
    founded.stop()
    segment = nodes.directory(0) / "0000000000000001-0000000000000001"
    good = segment.read_bytes()
    bad = bytearray(good)
    bad[-1] ^= 0xFF
    segment.write_bytes(bad)

    for number in range(2):
        with pytest.raises(errors.Refused, match="checksum"):
            nodes.make(0, bind_address=f"@{nodes.socket_name(0)}-{number}").start()

    assert segment.read_bytes() == bad
    segment.write_bytes(good)
    founded.start()
    assert asyncio.run(nodes.wait_for_leader()) == 0


def test_an_address_that_is_taken_is_not_ready(nodes: InProcess):
    nodes.found()
    nodes.ids[1] = node.new_id()
    nodes.directory(1).mkdir()
    taken = node.Node(
        nodes.ids[1],
        nodes.name(1),
        nodes.directory(1),
        bind_address="@" + nodes.socket_name(0),
        connect=nodes.dial,
    )

    with pytest.raises(errors.NotReady, match="binding"):
        taken.start()

    # The other node's socket, which has that address, was left alone.
    assert asyncio.run(nodes.wait_for_leader()) == 0


def test_node_start_waits_for_enough_free_file_descriptors(nodes: InProcess):
    """The library would leave its address taken, and no later start in this process could succeed."""
    nodes.found(0)
    nodes.stop(0)
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    held: list[int] = []
    highest = max(int(fd.name) for fd in Path("/proc/self/fd").iterdir())
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (highest + 50, limits[1]))
        with contextlib.suppress(OSError):
            while True:
                held.append(os.dup(0))
        for _ in range(6):
            os.close(held.pop())
        with pytest.raises(errors.NotReady, match="descriptors are available: Too many open files"):
            nodes.start(0)
    finally:
        for fd in held:
            os.close(fd)
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)

    nodes.start(0)


def test_error_in_connect_function_is_logged_and_contained(nodes: InProcess, caplog: pytest.LogCaptureFixture):
    def broken(name: str) -> int:
        raise ZeroDivisionError(name)

    async def poll() -> None:
        await asyncio.to_thread(nodes.found, 0, connect=broken)
        await asyncio.to_thread(nodes.start, 1)
        async with nodes.connect(await nodes.wait_for_leader()) as connection:
            await dqlite_nodes.add(connection, nodes.ids[1], nodes.name(1))
            await dqlite_nodes.assign(connection, nodes.ids[1], Role.STANDBY)

        async def logged() -> bool:
            return any("unexpected" in record.message for record in caplog.records)

        with caplog.at_level(logging.ERROR, logger="dbaccessor.dqlite.node"):
            await until(logged, "a log record")
        assert await nodes.leader() == 0

    asyncio.run(poll())


def test_a_survivor_of_two_is_writable_again_after_recovery(nodes: InProcess):
    async def play() -> None:
        await nodes.grow(2)
        await nodes.wait_for_roles(2, 0)
        leader = await nodes.wait_for_leader()
        async with nodes.connect(leader) as connection:
            await connection.open_database("data")
            await connection.execute("CREATE TABLE t(a INTEGER)")
            await connection.execute("INSERT INTO t VALUES(7)")
        survivor = 1 - leader
        last = disk_log.last_entry_on_disk(nodes.directory(leader)).index

        async def caught_up() -> bool:
            return disk_log.last_entry_on_disk(nodes.directory(survivor)).index >= last

        await until(caught_up, "the survivor having all entries")
        await asyncio.to_thread(nodes.stop, leader)
        await asyncio.to_thread(nodes.stop, survivor)
        before = node.last_entry(nodes.directory(survivor), nodes.ids[survivor], nodes.name(survivor))

        node.recover(nodes.directory(survivor), nodes.ids[survivor], nodes.name(survivor))

        after = node.last_entry(nodes.directory(survivor), nodes.ids[survivor], nodes.name(survivor))
        assert after == disk_log.LastEntry(index=before.index + 1, term=1)
        await asyncio.to_thread(nodes.start, survivor)
        assert await nodes.wait_for_leader() == survivor
        assert [m.dqlite_id for m in await nodes.members()] == [nodes.ids[survivor]]
        async with nodes.connect(survivor) as connection:
            await connection.open_database("data")
            await connection.execute("INSERT INTO t VALUES(8)")
            assert (await connection.query("SELECT a FROM t ORDER BY a")).rows == ((7,), (8,))

    asyncio.run(play())


@pytest.mark.parametrize("how", ["LD_PRELOAD", "RTLD_GLOBAL"])
@pytest.mark.parametrize("is_another", [True, False])
def test_engine_starts_with_another_global_sqlite(tmp_path, how, is_another):
    ctypes.CDLL("libsqlite3.so.0")
    own = re.findall(r"/\S*libsqlite3\S*", Path("/proc/self/maps").read_text())[0]
    # The linker takes a library with the same SONAME for the same library.
    (other := tmp_path / "other.so").write_bytes(Path(own).read_bytes().replace(b"libsqlite3.so.0", b"libanother.so.0"))
    library = str(other) if is_another else own
    code = (
        f"import asyncio, ctypes, pathlib, dbaccessor; ctypes.CDLL({library!r}, ctypes.RTLD_GLOBAL)\n"
        f"asyncio.run(dbaccessor.DbAccessor(pathlib.Path({str(tmp_path)!r}), ready_seconds=0).__aenter__())"
    )
    environment = {"PYTHONPATH": ":".join(sys.path), **({"LD_PRELOAD": library} if how == "LD_PRELOAD" else {})}
    environment["HA_CONTROLLER_LIBDQLITE"] = library_file.path()

    said = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True, text=True, timeout=60)

    assert "not ready after 0 s" in said.stderr.splitlines()[-1]
