"""`Executor`: when a refused start counts as damaged data, and what a failed or interrupted Action leaves on disk."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from dbaccessor import errors
from dbaccessor.dqlite.node import WriteFailed
from dbaccessor.dqlite.workarounds import new_term
from dbaccessor.member import epoch_inquiry
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.executor import Executor
from dbaccessor.member.policy import actions
from dbaccessor.member.waits import Departure
from dbaccessor.network.handshake import Answer
from dbaccessor.problems.catalogue import Code
from dbaccessor.state import disk_changes
from dbaccessor.state.identity import Epoch, Identity, Journal
from dbaccessor.state.store import Store
from message_facts import with_facts

ME = Identity(cluster_uuid="u", controller_id="0", dqlite_id=100, epoch=Epoch(1, "aa"), state="member")
START = actions.Start("starts")


class DiskOf:
    """A fake disk whose free space is set by the test."""

    def __init__(self) -> None:
        self.free = self.problem = ""
        self.failure = None

    def poll(self) -> None:
        self.problem = self.free

    def record_start(self) -> None:
        self.failure = None


class RefusedNode:
    """A fake node that starts, or raises the error set by the test."""

    def __init__(self) -> None:
        self.starts = 0
        self.local = "the local node"
        self.error: errors.DbAccessorError | None = None

    async def start(self, _identity: Identity, _latency_ms: int, _connect: object, _committed: object) -> None:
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


@pytest.fixture
def stopped(executor: Executor, own: RefusedNode) -> Executor:
    """The executor of a stopped member that has an identity and data on its disk."""
    own.stop = AsyncMock()
    own.stuck = own.running = False
    executor.proxy = AsyncMock()
    executor.roster = Mock(conf=Mock(cluster_uuid="u"))
    executor.commit_barrier.require = AsyncMock()
    executor.monitor.set_identity = lambda identity: setattr(executor.monitor, "identity", identity)
    executor.monitor.problems = Mock()
    executor.store.make_data_dir(ME.dqlite_id)
    executor.store.save_identity(ME)
    return executor


def test_forget_drops_the_identity_after_the_leader_proof(stopped):
    asyncio.run(stopped.execute(actions.Forget("gone", "controller-1-7")))

    assert (stopped.store.identity(), stopped.monitor.identity) == (None, None)


@pytest.mark.parametrize("change", [actions.PutAside("damaged"), actions.Reconfigure((), "alone")])
def test_the_data_of_a_node_that_does_not_stop_is_not_changed(stopped, own, change):
    own.stuck = True

    with pytest.raises(RuntimeError, match="did not stop"):
        asyncio.run(stopped.execute(change))

    assert (stopped.store.identity(), stopped.store.marked_id()) == (ME, ME.dqlite_id)


def test_no_node_starts_on_a_half_changed_directory(executor, own):
    executor.store.save_journal(Journal(operation="reconfigure", dqlite_id=100, epoch=Epoch(2, "bb")))

    with pytest.raises(errors.NotReady, match="interrupted change"):
        asyncio.run(executor.execute(START))

    assert own.starts == 0


def test_a_log_that_contradicts_the_leader_is_damage_and_never_starts(executor, own):
    executor.commit_barrier.log_problem.return_value = "entry 7 differs"

    with pytest.raises(errors.Refused):
        asyncio.run(executor.execute(START))

    assert (executor.damage, own.starts) == ("entry 7 differs", 0)


def test_a_failed_write_at_the_start_is_not_damage_and_is_retried_when_due(executor, disk, own):
    disk.record_failure = lambda cause: setattr(disk, "failure", cause)
    disk.is_retry_due = False
    own.error = WriteFailed("fsync: I/O error")

    for error in (WriteFailed, errors.NotReady):
        with pytest.raises(error, match="I/O error"):
            asyncio.run(executor.execute(START))
    assert (executor.damage, own.starts) == ("", 1)

    own.error = None
    disk.is_retry_due = True
    asyncio.run(executor.execute(START))
    assert (disk.failure, own.starts) == (None, 2)


@pytest.mark.parametrize(
    ("error", "epoch", "raised", "damage"),
    [
        (OSError("no space"), ME.epoch, OSError, ""),
        (errors.Refused("bad checksum"), ME.epoch, errors.Refused, "bad checksum"),
        (errors.Refused("no space"), Epoch(2, "bb"), RuntimeError, ""),
    ],
)
def test_a_failed_reconfiguration_needs_a_new_process_once_the_epoch_is_saved(
    stopped, own, monkeypatch, error, epoch, raised, damage
):
    def fail(store, *_):
        store.save_identity(msgspec.structs.replace(ME, epoch=epoch))
        raise error

    monkeypatch.setattr(disk_changes, "become_single_member", fail)

    with pytest.raises(raised, match=str(error)):
        asyncio.run(stopped.execute(actions.Reconfigure((), "alone")))

    assert (stopped.monitor.identity.epoch, stopped.damage, own.starts) == (epoch, damage, 0)


def test_a_cancelled_action_waits_for_its_change_on_disk(stopped):
    may_finish = threading.Event()

    async def play():
        loop = asyncio.get_running_loop()
        began = asyncio.Event()
        stopped.store.put_aside = lambda _: (loop.call_soon_threadsafe(began.set), may_finish.wait(30))
        acting = asyncio.create_task(stopped.execute(actions.PutAside("damaged")))
        await asyncio.wait_for(began.wait(), 30)

        acting.cancel()
        ended_early, _ = await asyncio.wait({acting}, timeout=0.01)
        may_finish.set()
        await asyncio.wait({acting})

        assert not ended_early
        assert acting.cancelled()

    asyncio.run(play())


def test_a_join_creates_no_identity_if_the_leader_has_lost_its_followers(executor):
    executor.monitor.identity = None
    executor.roster.conf.noun = "member"

    with pytest.raises(errors.NotReady, match="is following controller-1-7"):
        asyncio.run(executor.execute(actions.Join("controller-1-7", "new")))

    assert executor.store.identity() is None


def test_a_stop_ends_the_copy_of_the_leaders_data_and_keeps_the_old_data(stopped, monkeypatch):
    async def fetch(reader, staging, show, min_bytes):
        stopped.departure.stopping = True
        show(1, 2)

    monkeypatch.setattr("dbaccessor.member.executor.data_copy.fetch", fetch)
    stopped.dialer.open_stream = AsyncMock(return_value=(None, Mock()))
    before = set(stopped.store.state_dir.rglob("*"))

    with pytest.raises(errors.NotReady, match="asked to stop"):
        asyncio.run(stopped.execute(actions.Join("controller-1-7", "behind", anew=True)))

    assert (stopped.store.identity(), set(stopped.store.state_dir.rglob("*"))) == (ME, before)


def test_an_undecided_inquiry_is_shown_until_the_next_verdict_is_carried_out(stopped, monkeypatch):
    wait = actions.Wait("restore", Code.RESTORE_IN_DOUBT(detail="DNS is silent"))
    later = Epoch(3, "cc")
    monkeypatch.setattr(epoch_inquiry, "ask", AsyncMock(side_effect=[wait, actions.Supersede(later, "it exists")]))

    with pytest.raises(errors.NotReady, match=with_facts(wait.reason, wait.remedy)):
        asyncio.run(stopped.execute(actions.Inquire("asks")))
    asyncio.run(stopped.execute(actions.Inquire("asks")))

    assert stopped.status_record.record_decision.call_args.args[0] == wait
    assert stopped.store.identity().superseded == later
