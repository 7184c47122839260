"""`Worker`: a failed step is reported and retried without stopping the node, and when a node is restarted."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml

from dbaccessor import errors
from dbaccessor.conf import FILE_NAME, ControllerConf
from dbaccessor.dqlite import node
from dbaccessor.member.policy import actions
from dbaccessor.member.proxy.listener import CannotListen
from dbaccessor.member.worker import Worker
from dbaccessor.problems.catalogue import Code
from dbaccessor.state.identity import Epoch, Identity, Journal
from dbaccessor.state.store import Store
from message_facts import has_facts, with_facts


def play(state_dir: Path, poll: Callable[[Worker], Any], steps: Callable[[Worker], Awaitable[None]]) -> None:
    """Run a worker with `steps` as its loop and `poll` as its poll."""

    async def inside() -> None:
        worker, done = Worker(state_dir), asyncio.Event()

        async def fake_poll() -> Any:
            return poll(worker)

        async def listen(_: object) -> None:
            return

        async def loop() -> None:
            await steps(worker)
            done.set()

        worker.parts.monitor.poll = fake_poll  # type: ignore[method-assign,assignment]
        worker.parts.listening.listen = listen  # type: ignore[method-assign]
        worker._keep_deciding = loop  # type: ignore[method-assign]
        task = asyncio.create_task(worker.run())
        async with asyncio.timeout(10):
            while not done.is_set() and not task.done():
                await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])
        assert task.cancelled(), task.exception()

    asyncio.run(inside())


def refuse(*_: object) -> None:
    raise OSError(errno.EIO, "Input/output error")


def test_disk_error_is_shown_as_a_retry_wait_also_between_steps(tmp_path: Path):
    """In the second before a step is retried there is only a poll, which reads the disk as well."""
    refusals = [OSError(errno.EIO, "Input/output error"), OSError(errno.EMFILE, "Too many open files")]
    left, seen = iter(refusals), []

    def poll(_: Worker) -> None:
        raise next(left)

    async def two_steps(worker: Worker) -> None:
        for _ in refusals:
            await worker._step_guarded()
            (wait,) = worker.parts.status_record.section().waits
            seen.append((wait.for_, wait.reason, worker._retry_at))

    play(tmp_path, poll, two_steps)

    (first, second) = seen
    assert (first[0], "Input/output error" in first[1]) == ("retry", True)
    assert (second[0], "Too many open files" in second[1]) == ("retry", True)
    assert first[2] == second[2], "a failed poll does not delay the next step"


def test_interrupted_disk_change_is_finished_before_a_node_starts(tmp_path: Path, monkeypatch):
    """Undoing the change had failed as well, because the disk refused all writes for a moment."""
    store, me = Store(tmp_path), Identity(cluster_uuid="u", controller_id="0", dqlite_id=100, epoch=Epoch(1, "aa"))
    seen, said = [], []

    def poll(worker: Worker) -> None:
        seen.append((worker.identity, store.journal()))
        refuse()

    async def steps(worker: Worker) -> None:
        store.save_identity(me)
        store.save_journal(Journal(operation="reconfigure", dqlite_id=100, epoch=Epoch(2, "bb")))
        with monkeypatch.context() as refusing:
            refusing.setattr(worker.parts.store, "clear_journal", refuse)
            await worker._step_guarded()
        (wait,) = worker.parts.status_record.section().waits
        said.append(wait.reason)
        worker._retry_at = 0.0
        await worker._step_guarded()

    play(tmp_path, poll, steps)

    assert has_facts(said[0], "interrupted change", "not", "completed")
    assert seen == [(me, None)], "no poll and no decision came before the change was finished"


def test_bootstrap_whose_last_sync_fails_still_starts_the_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The identity was written, but its directory could not be synced. The identity and its data both exist."""
    founding = NAMED | {"bootstrapped": False, "db-bind-addresses": {"0": "127.0.0.1"}}
    (tmp_path / FILE_NAME).write_text(yaml.safe_dump(founding))
    save, done = Store.save_identity, []

    def save_and_refuse(store: Store, identity: Identity) -> None:
        save(store, identity)
        refuse()

    async def execute(action: actions.Action) -> None:
        done.append(type(action))

    async def steps(worker: Worker) -> None:
        worker.parts.peers.has_polled = lambda _: True  # type: ignore[method-assign]
        with monkeypatch.context() as refusing:
            refusing.setattr(Store, "save_identity", save_and_refuse)
            await worker._step_guarded()
        assert "Input/output error" in worker.parts.status_record.section().waits[0].reason
        worker._retry_at, worker.parts.executor.execute = 0.0, execute  # type: ignore[method-assign]
        await worker._step_guarded()

    play(tmp_path, lambda worker: worker.parts.cluster_view(), steps)

    assert done == [actions.Start]


ME = Identity(cluster_uuid="u", controller_id="0", dqlite_id=100, epoch=Epoch(1, "aa"), state="member")
NAMED = {
    "controller-id": "0",
    "generation": 5,
    "cluster-uuid": "u",
    "bootstrap-controller": "0",
    "bootstrapped": True,
    "db-bind-addresses": {"0": "127.0.0.1", "1": "127.0.0.2"},
    "tls": "off",
}


class NodeThatRuns:
    running = True

    def __init__(self, stops: list[str], worker: Worker) -> None:
        self._stops = stops
        self._worker = worker

    def disk_failure(self) -> None:
        return None

    def stop(self) -> None:
        """Record the worker's state during the stop, and whether it still retries dials to its peers."""
        hurried = self._worker.parts.raft_dialer._closing.is_set()
        self._stops.append(f"{self._worker.parts.status_record.state}{', hurried' if hurried else ''}")


# A configuration, what is done by it once the node is stopped, and what keeps that from being its start.
IN_USE = CannotListen("10.0.0.1", 17666, OSError(errno.EADDRINUSE, "in use"))
RESTARTS = [
    (NAMED, [actions.Start], ""),
    (NAMED | {"generation": 6, "cluster-uuid": "another"}, [], "data of cluster u"),
    (NAMED | {"db-bind-addresses": {"1": "127.0.0.2"}}, [], "does not assign controller 0 an address"),
    (None, [], "no controller configuration file"),
]


def test_an_orderly_stop_does_not_wait_for_attempts_to_reach_others(tmp_path: Path):
    stops: list[str] = []

    async def steps(worker: Worker) -> None:
        worker.parts.node._node = NodeThatRuns(stops, worker)  # type: ignore[assignment]
        await worker.commands.stop()

    play(tmp_path, lambda worker: worker.parts.cluster_view(), steps)

    assert stops == ["stopped, hurried"]


@pytest.mark.parametrize(("written", "does", "kept_by"), RESTARTS)
def test_faulty_node_is_stopped_only_if_it_would_start_again(
    tmp_path: Path, written: dict[str, object] | None, does: list[type], kept_by: str
):
    store = Store(tmp_path)
    store.save_identity(msgspec.structs.replace(ME, fingerprint=store.make_data_dir(ME.dqlite_id)))
    if written is not None:
        (tmp_path / FILE_NAME).write_text(yaml.safe_dump(written))
    stops: list[str] = []
    done: list[type] = []
    waits: list[dict[str, str]] = []

    async def execute(action: actions.Action) -> None:
        done.append(type(action))

    async def steps(worker: Worker) -> None:
        worker.parts.executor.execute = execute  # type: ignore[method-assign]
        worker.parts.peers.has_polled = lambda _: True  # type: ignore[method-assign]
        worker.parts.node._node = NodeThatRuns(stops, worker)  # type: ignore[assignment]
        worker.parts.node.raft._is_present = True
        worker.parts.status_record.set_state("serving", "")
        await worker._step()
        if not kept_by:
            await worker._step()
        waits.extend(worker.parts.status_record.section().waits)
        assert stops == ([] if kept_by else ["starting, hurried"])  # Before the worker's own end stops it.
        assert not worker.parts.raft_dialer._closing.is_set()

    play(tmp_path, lambda worker: worker.parts.cluster_view(), steps)

    assert done == does
    assert [kept_by in w.reason for w in waits if w.for_ == "restart"] == ([True] if kept_by else [])


@pytest.mark.parametrize(
    ("written", "listen_problem", "kept_by"), [*((w, None, k) for w, _, k in RESTARTS), (NAMED, IN_USE, "in use")]
)
def test_restart_node_stops_only_if_the_node_would_start_again(
    tmp_path: Path, written: dict[str, object] | None, listen_problem: CannotListen | None, kept_by: str
):
    store = Store(tmp_path)
    store.save_identity(msgspec.structs.replace(ME, fingerprint=store.make_data_dir(ME.dqlite_id)))
    if written is not None:
        (tmp_path / FILE_NAME).write_text(yaml.safe_dump(written))
    stops: list[str] = []

    async def steps(worker: Worker) -> None:
        worker.parts.peers.has_polled = lambda _: True  # type: ignore[method-assign]
        worker.parts.node._node = NodeThatRuns(stops, worker)  # type: ignore[assignment]
        worker.parts.listening.problem = listen_problem
        worker._read_conf()
        if kept_by:
            with pytest.raises(errors.NotReady, match=f"would not be able to restart: .*{kept_by}"):
                await worker.commands.restart_node()
        else:
            await worker.commands.restart_node()
        assert len(stops) == (0 if kept_by else 1)  # Before the worker's own end stops it.

    play(tmp_path, lambda worker: worker.parts.cluster_view(), steps)


def test_refused_recovery_shows_its_reason_then_ends_the_process(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """libdqlite keeps the directory locked after the failure, so every retry in this process would fail on the lock."""
    store, epoch, asked, said = Store(tmp_path), Epoch(2, "bb"), [], []
    store.make_data_dir(100)
    store.save_identity(Identity(cluster_uuid="u", controller_id="0", dqlite_id=100, epoch=epoch, state="member"))
    store.save_journal(Journal(operation="reconfigure", dqlite_id=100, epoch=epoch))

    def recover(*_: object) -> None:
        asked.append(1)
        if len(asked) > 1:
            raise errors.NotReady("another node uses this directory")
        raise errors.Refused("recovery failed: no space left on device")

    async def steps(worker: Worker) -> None:
        for _ in range(2):
            worker._retry_at = 0.0
            await worker._step_guarded()
            (wait,) = worker.parts.status_record.section().waits
            said.append(wait.reason)
        worker._retry_at = worker.parts.executor._ends_at = 0.0
        with pytest.raises(RuntimeError, match=with_facts("no space left on device", "restart the process")):
            await worker._step_guarded()

    monkeypatch.setattr(node, "recover", recover)
    play(tmp_path, lambda _: None, steps)

    assert all(has_facts(reason, "no space left on device", "process will exit") for reason in said)
    assert (len(said), len(asked)) == (2, 1)
    assert store.journal() is not None


def test_connection_problem_names_listen_failure_and_missing_certificate(tmp_path: Path):
    said = []

    async def steps(worker: Worker) -> None:
        said.append(worker.parts.monitor.connection_problem())
        worker.parts.listening.problem = IN_USE
        said.append(worker.parts.monitor.connection_problem())
        worker.parts.advertisement.use_configuration(ControllerConf(controller_id="0", generation=1), {})
        said.append(worker.parts.monitor.connection_problem())

    play(tmp_path, lambda _: None, steps)

    assert said[0] == ("", "")
    assert said[1][0] == str(IN_USE)
    assert said[2][0] == f"{IN_USE}; cert.pem does not exist yet"
    assert "the charm writes it" in said[2][1]


def test_second_process_of_a_member_stops_its_node_and_reports_why(tmp_path: Path):
    wait = actions.Wait("duplicate", Code.DUPLICATE_ACCEPTED(reporter="1", id="0"))
    stops: list[str] = []

    async def steps(worker: Worker) -> None:
        worker.parts.node._node = NodeThatRuns(stops, worker)
        worker.parts.addresses.check_duplicate_process = lambda: wait
        await worker._step()

        assert (len(stops), worker.state, worker.status().reason) == (1, "waiting", wait.reason)

    play(tmp_path, lambda worker: worker.parts.cluster_view(), steps)


def test_backup_outside_a_cluster_raises_not_ready(tmp_path: Path):
    async def steps(worker: Worker) -> None:
        with pytest.raises(errors.NotReady, match="not in a cluster"):
            worker.backup([], [], "", "")

    play(tmp_path, lambda _: None, steps)
