"""`Executor`: when a start that libdqlite refuses counts as damaged data, with and without free disk space."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from dbaccessor import errors
from dbaccessor.dqlite.workarounds import new_term
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.executor import Executor
from dbaccessor.member.policy import actions
from dbaccessor.member.waits import Departure
from dbaccessor.network.handshake import Answer
from dbaccessor.state.identity import Epoch, Identity
from dbaccessor.state.store import Store

ME = Identity(cluster_uuid="u", controller_id="0", dqlite_id=100, epoch=Epoch(1, "aa"), state="member")
START = actions.Start("starts")


class DiskOf:
    """A disk whose free space is what the test says."""

    def __init__(self) -> None:
        self.free = self.problem = ""
        self.failure = None

    def poll(self) -> None:
        self.problem = self.free

    def record_start(self) -> None:
        self.failure = None


class RefusedNode:
    """Starts, or raises what the test says."""

    def __init__(self) -> None:
        self.starts = 0
        self.local = "the local node"
        self.error: errors.DbAccessorError | None = None

    async def start(self, _identity: Identity, _latency_ms: int, _connect: object) -> None:
        self.starts += 1
        if self.error is not None:
            raise self.error


@pytest.fixture
def disk() -> DiskOf:
    return DiskOf()


@pytest.fixture
def own() -> RefusedNode:
    return RefusedNode()


@pytest.fixture
def executor(tmp_path: Path, disk: DiskOf, own: RefusedNode, monkeypatch: pytest.MonkeyPatch) -> Executor:
    monkeypatch.setattr(new_term, "skip_terms", AsyncMock())
    return Executor(
        store=Store(tmp_path),
        disk=disk,
        node=own,
        roster=SimpleNamespace(conf=SimpleNamespace(network_latency_ms=10)),
        advertisement=Mock(),
        dialer=Mock(),
        proxy=Mock(),
        raft_dialer=Mock(),
        monitor=SimpleNamespace(identity=ME, publish=lambda: None, cluster_view=ClusterView),
        commit_barrier=SimpleNamespace(log_problem=AsyncMock(return_value="")),
        records=Mock(),
        status_record=Mock(),
        departure=Departure(),
    )


def test_data_that_the_library_refuses_is_damaged_until_it_starts(executor, own):
    own.error = errors.Refused("load closed segment: bad checksum")
    with pytest.raises(errors.Refused):
        asyncio.run(executor.execute(START))
    assert executor.damage == "load closed segment: bad checksum"

    own.error = None
    asyncio.run(executor.execute(START))
    assert executor.damage == ""


def test_refused_start_on_a_full_disk_is_not_damage(executor, disk, own):
    disk.free, own.error = "0 MiB are free", errors.Refused("truncate open segment: no space")

    for _ in range(3):
        with pytest.raises(errors.NotReady, match="no space.*0 MiB are free"):
            asyncio.run(executor.execute(START))

    assert executor.damage == ""
    assert own.starts == 1, "no second start before there is free space"

    disk.free, own.error = "", None
    asyncio.run(executor.execute(START))
    assert (executor.damage, own.starts) == ("", 2)


def test_start_refused_again_with_free_space_is_damage(executor, disk, own):
    disk.free, own.error = "0 MiB are free", errors.Refused("bad checksum")
    with pytest.raises(errors.NotReady):
        asyncio.run(executor.execute(START))

    disk.free = ""
    with pytest.raises(errors.Refused):
        asyncio.run(executor.execute(START))

    assert executor.damage == "bad checksum"


def test_start_that_raises_not_ready_is_not_damage(executor, own):
    own.error = errors.NotReady("no file can be made")

    for _ in range(2):
        with pytest.raises(errors.NotReady):
            asyncio.run(executor.execute(START))

    assert (executor.damage, own.starts) == ("", 2)


@pytest.mark.parametrize(("running", "skips"), [(False, 1), (True, 0)])
def test_only_the_first_start_without_running_peers_skips_terms(executor, running, skips):
    executor.monitor.cluster_view = lambda: ClusterView(answers={"1": Answer(accepted=True, running=running)})

    asyncio.run(executor.execute(START))
    asyncio.run(executor.execute(START))

    assert new_term.skip_terms.await_count == skips


@pytest.mark.parametrize(
    "repair",
    [
        actions.PutAside("damaged", "controller-1-7"),
        actions.Join("controller-1-7", "behind", anew=True),
        actions.Forget("gone", "controller-1-7"),
    ],
)
def test_repair_changes_nothing_without_the_leader_proof(executor, own, repair):
    store, steps = executor.store, AsyncMock()
    steps.prove.side_effect = errors.NotReady("no commit")
    own.stop, own.stuck, own.running = steps.stop, False, False
    executor.commit_barrier.require = steps.prove
    store.make_data_dir(ME.dqlite_id)
    store.save_identity(ME)

    with pytest.raises(errors.NotReady, match="no commit"):
        asyncio.run(executor.execute(repair))

    assert [name for name, _, _ in steps.mock_calls] == ["stop"] * (not isinstance(repair, actions.Forget)) + ["prove"]
    assert (store.identity(), store.marked_id()) == (ME, ME.dqlite_id)
