"""The embedding API on real nodes: a DbAccessor in this process, with controllers in separate processes."""

from __future__ import annotations

import asyncio
import multiprocessing
import socket
import threading
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import pytest

from clusters.embedded import FIRST, insert
from clusters.loopback import Cluster
from dbaccessor import errors, schema
from dbaccessor.accessor import DbAccessor
from dbaccessor.dqlite import native
from dbaccessor.dqlite.node import Node
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.dqlite.workarounds.wal_watch import WalWatch
from dbaccessor.member.commands import Commands
from dbaccessor.member.worker import Worker
from dbaccessor.modes import Mode
from dbaccessor.state import directory_lock


@pytest.fixture
def cluster(tmp_path: Path):
    with Cluster(tmp_path, 82, mode=Mode.IN_PROCESS) as made:
        yield made


def test_an_accessor_that_is_entered_again_uses_its_databases_again(cluster: Cluster):
    async def run() -> None:
        cluster.configure([0])
        accessor = DbAccessor(cluster.state_dir(0))
        for number in range(2):
            async with accessor:
                await accessor.create_database("m", [FIRST])
                await insert(accessor, "m", number)

    asyncio.run(run())


def test_embedded_follower_creates_and_uses_databases(cluster: Cluster):
    """This process is the third controller: it creates the database through the leader."""

    async def run() -> None:
        cluster.form(2)
        cluster.configure([0, 1, 2])
        async with DbAccessor(cluster.state_dir(2)) as accessor:
            await accessor.create_database("shared", [FIRST])
            async with asyncio.TaskGroup() as group:
                for number in range(20):
                    group.create_task(insert(accessor, "shared", number))
            assert (await accessor.database("shared").read("SELECT count(*) FROM parent")).rows == ((20,),)
            assert accessor.status()["state"] == "serving"

    asyncio.run(run())


@pytest.mark.long
def test_a_transaction_may_have_any_size_until_a_second_member_joins(cluster: Cluster, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(size_limits, "MAX_COMMIT_BYTES", 4 << 20)
    monkeypatch.setattr(size_limits, "commit_bytes", size_limits.MAX_COMMIT_BYTES)

    async def write_much(accessor: DbAccessor) -> None:
        await accessor.database("m").run(lambda tx: tx.execute("INSERT INTO t VALUES (zeroblob(5000000))"))

    async def run() -> None:
        cluster.configure([0])
        async with DbAccessor(str(cluster.state_dir(0))) as accessor:
            await accessor.create_database("m", [schema.parse("0001-t.sql", "CREATE TABLE t (b BLOB);")])
            await write_much(accessor)
            cluster.configure([0, 1])
            cluster.start(1)
            await asyncio.to_thread(cluster.wait, lambda: len(accessor.status()["cluster"]["members"]) == 2, "a join")
            with pytest.raises(errors.Refused, match="too large to replicate"):
                await write_much(accessor)

    asyncio.run(run())


@pytest.mark.filterwarnings("ignore:.*use of fork.*:DeprecationWarning")
def test_a_member_starts_again_while_a_child_that_it_forked_lives(cluster: Cluster):
    async def run(pool: ProcessPoolExecutor) -> None:
        cluster.configure([0])
        for number in range(2):
            async with DbAccessor(cluster.state_dir(0), ready_seconds=20) as accessor:
                await accessor.create_database("m", [FIRST])
                assert await asyncio.wrap_future(pool.submit(abs, -1)) == 1
                await insert(accessor, "m", number)

    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        asyncio.run(run(pool))


def test_accessor_reports_missing_conf_and_refuses_a_used_directory(
    cluster: Cluster,
):
    async def run() -> None:
        with pytest.raises(errors.NotReady, match="no configuration|controller.conf"):
            async with DbAccessor(cluster.state_dir(1), ready_seconds=0.5):
                raise AssertionError
        cluster.configure([0])
        async with DbAccessor(cluster.state_dir(0)):
            with pytest.raises(errors.NotReady, match="owns"):
                async with DbAccessor(cluster.state_dir(0)):
                    raise AssertionError
        # An error of the block is the block's own.
        with pytest.raises(ZeroDivisionError):
            async with DbAccessor(cluster.state_dir(0)):
                raise ZeroDivisionError

    asyncio.run(run())


def assert_gone(cluster: Cluster, accessor: DbAccessor) -> None:
    """Assert that nothing of the accessor is still running, and that the directory can be locked again."""
    assert accessor._task.done()
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        probe.bind((cluster.address(0), 17666))
    with directory_lock.sole_owner(cluster.state_dir(0)):
        pass


def test_accessor_stop_completes_despite_repeated_cancellation(cluster: Cluster, monkeypatch: pytest.MonkeyPatch):
    async def run() -> None:
        cluster.configure([0])
        accessor = DbAccessor(cluster.state_dir(0))
        entered, stopping = asyncio.Event(), asyncio.Event()
        stop = Commands.stop

        async def noted(commands: Commands) -> None:
            stopping.set()
            await stop(commands)

        async def use() -> None:
            async with accessor:
                entered.set()
                await asyncio.Event().wait()

        monkeypatch.setattr(Commands, "stop", noted)
        using = asyncio.create_task(use())
        await entered.wait()
        using.cancel()
        await stopping.wait()
        using.cancel()
        with pytest.raises(asyncio.CancelledError):
            await using
        assert_gone(cluster, accessor)

    asyncio.run(run())


def test_failed_accessor_stop_leaves_nothing_running(cluster: Cluster, monkeypatch: pytest.MonkeyPatch):
    async def fail(_: object) -> None:
        raise OSError("no space left")

    async def run() -> None:
        cluster.configure([0])
        accessor = DbAccessor(cluster.state_dir(0))
        monkeypatch.setattr(Commands, "stop", fail)
        with pytest.raises(OSError, match="no space left"):
            async with accessor:
                pass
        assert_gone(cluster, accessor)

    asyncio.run(run())


@pytest.mark.parametrize("stopping", [False, True])
def test_accessor_block_raises_the_error_that_stopped_the_node(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, stopping: bool
):
    """This holds even if the error occurs while the block exits. The block's task is not cancelled afterwards."""
    reason = RuntimeError("a call into the library did not come back")

    async def fail(_: object) -> None:
        raise reason

    async def run() -> None:
        cluster.configure([0])
        accessor = DbAccessor(cluster.state_dir(0))

        async def fail_meanwhile(_: Commands) -> None:
            monkeypatch.setattr(Worker, "_step", fail)
            await asyncio.wait([accessor._task])

        with pytest.raises(RuntimeError) as raised:
            async with accessor:
                if stopping:
                    monkeypatch.setattr(Commands, "stop", fail_meanwhile)
                else:
                    monkeypatch.setattr(Worker, "_step", fail)
                    await asyncio.Event().wait()
        assert raised.value is reason
        task = asyncio.current_task()
        assert task is not None
        assert task.cancelling() == 0
        await asyncio.sleep(0)  # Nothing is left that would be thrown here.
        assert_gone(cluster, accessor)

    asyncio.run(run())


@pytest.mark.parametrize("founded", [True, False])
def test_worker_failure_during_node_start_releases_the_directory(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, founded: bool
):
    """The program may re-enter the accessor. A node's startup cannot be cancelled, even during a bootstrap."""
    starting, failing = asyncio.Event(), threading.Event()
    start = Node.start

    async def fail(_: WalWatch) -> None:
        await starting.wait()
        failing.set()
        raise RuntimeError("another task of the worker")

    async def run() -> None:
        loop = asyncio.get_running_loop()

        def start_meanwhile(node: Node) -> None:
            loop.call_soon_threadsafe(starting.set)
            assert failing.wait(10)
            start(node)

        cluster.configure([0])
        accessor = DbAccessor(cluster.state_dir(0))
        if founded:
            async with accessor:
                pass
        with monkeypatch.context() as patched, pytest.raises(RuntimeError, match="another task"):
            patched.setattr(WalWatch, "run", fail)
            patched.setattr(Node, "start", start_meanwhile)
            async with accessor:
                raise AssertionError
        async with accessor:
            assert accessor.status()["state"] == "serving"

    asyncio.run(run())


def test_listen_failure_raises_not_ready_with_a_remedy(cluster: Cluster):
    async def run() -> None:
        cluster.configure([0])
        with socket.socket() as other:
            other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            other.bind((cluster.address(0), 17666))
            other.listen()
            with pytest.raises(errors.NotReady, match=r"cannot listen on .*; check this machine's addresses"):
                async with DbAccessor(cluster.state_dir(0), ready_seconds=2):
                    raise AssertionError

    asyncio.run(run())


def test_missing_library_raises_library_too_old_immediately(cluster: Cluster, monkeypatch: pytest.MonkeyPatch):
    def load() -> None:
        raise errors.LibraryTooOld("the engine cannot be loaded")

    async def run() -> None:
        cluster.configure([0])
        monkeypatch.setattr(native, "load", load)
        with pytest.raises(errors.LibraryTooOld, match="engine"):
            async with DbAccessor(cluster.state_dir(0)):
                raise AssertionError
        with directory_lock.sole_owner(cluster.state_dir(0)):
            pass

    asyncio.run(run())
