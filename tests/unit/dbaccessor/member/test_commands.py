"""Operator commands. After a failure that needs a new process, the caller gets a response and the worker exits."""

from __future__ import annotations

import asyncio
import contextlib
import errno
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from dbaccessor import errors
from dbaccessor.dqlite.local_node import MemberFact, Probe
from dbaccessor.dqlite.protocol.connection import Member, Role
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.commands import Commands
from dbaccessor.member.policy import forced_rebuild
from dbaccessor.member.policy.actions import Reconfigure
from dbaccessor.member.waits import Departure, StatusRecord
from dbaccessor.member.worker import Worker
from dbaccessor.network.handshake import Answer, Outcome
from dbaccessor.state.identity import Epoch, Identity
from dbaccessor.state.store import Store
from dbaccessor.support import compatible_versions
from fakes import jumping_loop
from message_facts import has_facts

ME = Identity(cluster_uuid="u", controller_id="0", dqlite_id=1, epoch=Epoch(1, "a"), state="member")
LEFT = msgspec.structs.replace(ME, state="left")
STUCK = "the node did not stop"


async def never(*_: object) -> None:
    raise RuntimeError(STUCK)


def commands(store: Store) -> Commands:
    """Return the commands of a member whose node does not stop."""
    cluster_view = SimpleNamespace(members=(SimpleNamespace(name="x", role=""),) * 2)
    monitor = SimpleNamespace(
        identity=ME,
        set_identity=lambda _: None,
        publish=lambda: None,
        cluster_view=lambda: cluster_view,
        poll=lambda: asyncio.sleep(0, cluster_view),
        view=lambda *_: None,
        connection_problem=lambda: ("", ""),
    )
    return Commands(
        store=store,
        drain=SimpleNamespace(drained=contextlib.nullcontext, finish_own_transactions=AsyncMock()),
        node=SimpleNamespace(local=SimpleNamespace()),
        roster=Mock(conf=None),
        monitor=monitor,
        executor=SimpleNamespace(stop_node=never, become_single_member=never, damage=""),
        departure=Departure(),
        wake=asyncio.Event(),
        **{unused: Mock() for unused in ("dialer", "raft_dialer", "peers", "connector", "databases", "status_record")},
    )


def test_rebuild_that_fails_halfway_answers_and_records_a_fatal_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(forced_rebuild, "plan", lambda *_, force: Reconfigure((), "on a word"))

    async def play() -> tuple[Outcome, RuntimeError | None]:
        made = commands(Store(tmp_path))
        return await made.rebuild(force=False), made.failure

    outcome, failure = asyncio.run(play())
    assert not outcome.done
    assert has_facts(outcome.reason, STUCK, "process will exit")
    assert str(failure) == STUCK


def test_rebuild_outcome_names_the_epoch_that_it_gives_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    planned = Reconfigure(("controller-1-2",), "on a word", "epoch 2 was started elsewhere")
    monkeypatch.setattr(forced_rebuild, "plan", lambda *_, force: planned)
    made = commands(Store(tmp_path))
    made.executor.become_single_member = lambda _: asyncio.sleep(0)

    outcome = asyncio.run(made.rebuild(force=True))

    said = "this node is now the only member; left behind: controller-1-2; epoch 2 was started elsewhere"
    assert outcome == Outcome(True, said)


EXPIRED, RENEW = "cert.pem has expired", "the charm renews it"


def test_rebuild_with_an_own_connection_problem_needs_force(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """With a bad certificate of its own, every live member seems silent.

    With two voters, no other check needs force.
    """
    asked = []

    def plan(*_: object, force: bool) -> Reconfigure:
        asked.append(force)
        return Reconfigure(("controller-1-2",), "on a word")

    monkeypatch.setattr(forced_rebuild, "plan", plan)
    made = commands(Store(tmp_path))
    made.monitor.connection_problem = lambda: (EXPIRED, RENEW)
    made.executor.become_single_member = lambda _: asyncio.sleep(0)

    refused = asyncio.run(made.rebuild(force=False))

    assert (refused.done, asked) == (False, [])
    assert has_facts(refused.reason, "only this controller", EXPIRED, RENEW)
    forced = asyncio.run(made.rebuild(force=True))
    assert (forced.done, asked) == (True, [True])
    assert has_facts(forced.reason, "left behind", "controller-1-2", "only this controller", EXPIRED)


@pytest.mark.parametrize("raised", [False, True])
def test_rebuild_is_done_once_the_epoch_changed_even_if_start_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, raised: bool
):
    """A new epoch cannot be undone. "Not done" would make the operator rebuild on the next unit as well."""
    monkeypatch.setattr(forced_rebuild, "plan", lambda *_, force: Reconfigure(("controller-1-2",), "on a word"))
    made = commands(Store(tmp_path))

    async def become_single_member(_: Reconfigure) -> None:
        if raised:
            made.monitor.identity = msgspec.structs.replace(ME, epoch=Epoch(2, "b"))
        raise errors.NotReady("the disk is full")

    made.executor.become_single_member = become_single_member

    outcome = asyncio.run(made.rebuild(force=False))

    assert outcome.done is raised
    assert "NotReady: the disk is full" in outcome.reason
    assert ("epoch 2 (b)" in outcome.reason and "controller-1-2" in outcome.reason) is raised


@pytest.mark.parametrize(
    ("alive", "ailing", "heir"), [({1, 2, 3}, {}, "controller-1-2"), ({1, 2}, {}, ""), ({1, 2, 3}, {3: "full"}, "")]
)
def test_leadership_transfer_needs_a_quorum_without_this_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, alive: set[int], ailing: dict[int, str], heir: str
):
    monkeypatch.setattr(
        "dbaccessor.member.commands.hand_leadership_over", lambda *_: asyncio.sleep(0, "controller-1-2")
    )
    made = commands(Store(tmp_path))
    members = tuple(Member(i, f"controller-{i - 1}-{i}", Role.VOTER) for i in (1, 2, 3))
    made.monitor.cluster_view = lambda: SimpleNamespace(
        members=members, alive=frozenset(alive), member_problems=ailing, leading=True
    )

    assert asyncio.run(made.transfer_leadership()) == (heir or None)


@pytest.mark.parametrize(("role", "result"), [("voter", "done"), ("stand-by", None)])
def test_stop_records_the_handover_of_a_voter_replaced_during_the_announcement(tmp_path: Path, role, result):
    made = commands(Store(tmp_path))
    view = SimpleNamespace(local_role=role, leader="controller-1-2", leading=False, members=range(4))
    made.monitor.cluster_view = lambda: view
    made.node = SimpleNamespace(local=None, running=True, stop=AsyncMock(), poll=AsyncMock())
    made.peers.announce = AsyncMock(side_effect=lambda _: setattr(view, "local_role", "stand-by"))
    made.dialer.timing.handover_seconds = 5
    made.status_record = StatusRecord(tmp_path)
    Store(tmp_path).data_dir.mkdir(parents=True)

    asyncio.run(made.stop())

    assert getattr(made.status_record.section().last_handover, "result", None) == result


def test_leave_with_a_stuck_node_succeeds_and_records_a_fatal_failure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(
        "dbaccessor.member.commands.request_removal", lambda *_: asyncio.sleep(0, Outcome(True, "removed"))
    )
    store = Store(tmp_path)

    async def play() -> tuple[Outcome, RuntimeError | None]:
        made = commands(store)
        return await made.leave(), made.failure

    outcome, failure = asyncio.run(play())
    left = store.identity()
    assert outcome == Outcome(True, "removed")
    assert left is not None and left.state == "left"
    assert str(failure) == STUCK


def test_leave_on_a_full_disk_stays_left_and_saves_on_retry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Its configuration still names it. If taken for a removed member, it would put its data aside and join again."""

    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(
        "dbaccessor.member.commands.request_removal", lambda *_: asyncio.sleep(0, Outcome(True, "removed"))
    )
    store = Store(tmp_path)
    store.save_identity(ME)
    made, stopped = commands(store), []
    made.monitor.set_identity = lambda identity: setattr(made.monitor, "identity", identity)
    made.executor.stop_node = lambda: asyncio.sleep(0, stopped.append(True))

    with monkeypatch.context() as refusing:
        refusing.setattr(store, "save_identity", full)
        for _ in range(2):
            unsaved = asyncio.run(made.leave())
            assert (unsaved.done, "No space left" in unsaved.reason) == (False, True)
            assert made.monitor.identity == LEFT
    saved = asyncio.run(made.leave())

    assert (saved.done, store.identity(), stopped) == (True, LEFT, [True])


def test_worker_ends_with_the_fatal_failure_of_a_command(tmp_path: Path):
    async def play() -> None:
        worker = Worker(tmp_path)
        worker.commands.failure = RuntimeError(STUCK)
        async with asyncio.timeout(5):
            await worker.run()

    with pytest.raises(ExceptionGroup) as ended:
        asyncio.run(play())
    assert ended.group_contains(RuntimeError, match=STUCK)


def view_of(*roles: str, leader: str = "controller-1-2") -> ClusterView:
    """Return the view of controller 0, while members with these roles all answer."""
    facts = tuple(MemberFact(n + 1, f"controller-{n}-{n + 1}", role) for n, role in enumerate(roles))
    usual = Answer(
        accepted=True, running=True, cluster_uuid="u", epoch=ME.epoch, leader=leader, version=compatible_versions.OLDEST
    )
    answers = {str(n): msgspec.structs.replace(usual, dqlite_id=n + 1) for n in range(1, len(roles))}
    return ClusterView(ME, Probe(leader, facts), answers)


@pytest.mark.parametrize(("error", "fact"), [(TimeoutError(), "no leader removed"), (OSError("reset"), "reset")])
def test_failed_leave_gives_a_reason_and_the_node_stays_a_member(tmp_path: Path, monkeypatch, error, fact):
    monkeypatch.setattr("dbaccessor.member.commands.request_removal", AsyncMock(side_effect=error))
    made = commands(Store(tmp_path))
    made.store.save_identity(ME)

    outcome = asyncio.run(made.leave())

    assert (outcome.done, made.departure.leaving, made.store.identity()) == (False, False, ME)
    assert fact in outcome.reason


def test_a_stopped_node_neither_leaves_nor_transfers_leadership(tmp_path: Path):
    made = commands(Store(tmp_path))
    made.node.local = None

    outcome = asyncio.run(made.leave())

    assert not outcome.done and "is not running" in outcome.reason
    assert asyncio.run(made.transfer_leadership()) is None


@pytest.mark.parametrize("departure", [Departure(leaving=True), Departure(stopping=True)])
def test_restart_node_does_nothing_during_a_leave_or_a_stop(tmp_path: Path, departure: Departure):
    made = commands(Store(tmp_path))
    made.departure = departure
    made.executor.stop_node = AsyncMock()

    asyncio.run(made.restart_node())

    made.executor.stop_node.assert_not_called()


@pytest.mark.parametrize(
    ("leader", "target", "done", "fact"),
    [
        ("", "2", False, "no leader"),
        ("controller-1-2", "1", True, "is already the leader"),
        ("controller-1-2", "3", False, "one of 0, 1, 2"),
        ("controller-1-2", "9", False, "one of 0, 1, 2"),
    ],
)
def test_an_impossible_or_needless_switch_over_sends_no_request(tmp_path: Path, leader, target, done, fact):
    made = commands(Store(tmp_path))
    made.monitor.cluster_view = lambda: view_of("voter", "voter", "voter", "stand-by", leader=leader)

    outcome = asyncio.run(made.switch_over(target))

    assert (outcome.done, made.connector.mock_calls) == (done, [])
    assert fact in outcome.reason


@pytest.mark.parametrize("is_urgent", [False, True])
def test_only_an_urgent_transfer_skips_the_drain(tmp_path: Path, monkeypatch, is_urgent: bool):
    monkeypatch.setattr("dbaccessor.member.commands.hand_leadership_over", AsyncMock(return_value="controller-1-2"))
    made = commands(Store(tmp_path))
    made.monitor.cluster_view = lambda: view_of("voter", "voter", "voter", leader=ME.name)
    made.drain.drained = Mock(side_effect=contextlib.nullcontext)

    assert asyncio.run(made.transfer_leadership(is_urgent=is_urgent)) == "controller-1-2"
    assert made.drain.drained.called is not is_urgent


@pytest.mark.parametrize(("replaced_at", "result", "seconds"), [(2, "done", 2), (60, "too-late", 5)])
def test_stop_waits_for_the_replacement_of_its_vote_until_the_deadline(
    tmp_path: Path, monkeypatch, replaced_at, result, seconds
):
    def now() -> float:
        return asyncio.get_running_loop().time()

    monkeypatch.setattr("dbaccessor.member.commands.time", SimpleNamespace(monotonic=now))
    made = commands(Store(tmp_path))
    made.monitor.cluster_view = lambda: view_of("voter" if now() < replaced_at else "spare", "voter", "voter", "voter")
    made.node = AsyncMock()
    made.peers = AsyncMock()
    made.dialer.timing.handover_seconds = 5
    made.store.data_dir.mkdir(parents=True)

    jumping_loop.run(made.stop())

    (handover,) = made.status_record.record_handover.call_args.args
    assert (handover.result, handover.seconds) == (result, pytest.approx(seconds, abs=0.2))
