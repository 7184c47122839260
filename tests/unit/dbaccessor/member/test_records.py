"""A member's own row in the database, failures to write it, and members.json, which is written from all rows."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from dbaccessor import errors
from dbaccessor.client.aio import schema
from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.local_node import MemberFact, Probe
from dbaccessor.member import node_rows
from dbaccessor.member import records as memberrecords
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.known_members import KnownMembers
from dbaccessor.member.policy import actions
from dbaccessor.member.records import MemberRecords
from dbaccessor.member.waits import Departure, Problems, StatusRecord
from dbaccessor.network.dial import AddressBook
from dbaccessor.network.handshake import Answer
from dbaccessor.state.identity import Epoch, Identity, Known, Members, controller_of
from dbaccessor.state.store import Store
from fakes import jumping_loop
from samples import raft_logs

ME = Identity(cluster_uuid="u", controller_id="0", dqlite_id=1, epoch=Epoch(1, "a"), state="member", fingerprint="")


def records_of(store: Store | None = None, addresses: AddressBook | None = None) -> Any:
    roster = SimpleNamespace(
        conf=SimpleNamespace(local_address="10.0.0.10"),
        known=SimpleNamespace(dropped=()) if store is None else KnownMembers(store),
        addresses=addresses and addresses.addresses,
        unconfirmed_ids=set(),
        update_addresses=lambda: None,
        clear_temporary_addresses=lambda: None,
    )
    return MemberRecords(
        database=None,
        roster=roster,
        data_dir=store and store.data_dir,
        departure=Departure(),
        application=0,
        cluster_view=ClusterView,
        on_announced=lambda: None,
    )


class Watched:
    """A member that follows a leader.

    `failures` are the errors of successive writes of its row. The last one repeats. None means success.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *failures: Exception | None) -> None:
        self.failures = list(failures)
        self.asked_at: list[float] = []
        self.records = records_of()
        self.records.cluster_view = lambda: SimpleNamespace(identity=ME, leader=self.leader)
        self.leader = "controller-0-1"
        monkeypatch.setattr(node_rows, "announce", self._announce)
        self.records.save_members = lambda *_: asyncio.sleep(0)  # type: ignore[method-assign,assignment]

    async def _announce(self, *_: object) -> None:
        self.asked_at.append(asyncio.get_running_loop().time())
        failure = self.failures.pop(0) if len(self.failures) > 1 else self.failures[0]
        if failure is not None:
            raise failure

    async def keep(self, seconds: float) -> None:
        keeping = asyncio.create_task(self.records.run())
        await asyncio.sleep(seconds)
        keeping.cancel()
        await asyncio.gather(keeping, return_exceptions=True)


def test_too_old_schema_is_a_registry_wait_with_a_remedy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
):
    caplog.set_level(logging.INFO, "dbaccessor.member.records")
    watched = Watched(monkeypatch, schema.too_old(5, 3))
    jumping_loop.run(watched.keep(60))

    status_record = StatusRecord(tmp_path)
    problems = Problems(None, None, None, {}, watched.records.problem)
    status_record.record_decision(actions.Serve("all is well"), problems, leader=True, running=True, announced=False)
    (wait,) = status_record.section().waits
    assert wait.for_ == "registry"
    assert "refresh this member" in wait.reason
    assert status_record.state == "starting"
    assert status_record.section().reason == wait.reason
    told = [record for record in caplog.records if record.name == "dbaccessor.member.records"]
    assert len(told) == 1, "an unchanged problem is logged once"
    assert len(watched.asked_at) <= 31, "the write is retried less often than during a start"


@pytest.mark.parametrize("kind", [errors.NotReady, errors.Overloaded])
def test_only_a_lasting_failure_to_write_the_row_is_a_problem(monkeypatch: pytest.MonkeyPatch, kind: type[Exception]):
    watched = Watched(monkeypatch, kind("no leader"))
    shown: list[tuple[float, str]] = []

    async def play() -> None:
        keeping = asyncio.create_task(watched.records.run())
        loop = asyncio.get_running_loop()
        for failure in (kind("no leader"), kind("no leader"), None):
            watched.failures = [failure]
            for _ in range(40):
                await asyncio.sleep(0.1)
                shown.append((loop.time(), watched.records.problem))
        keeping.cancel()
        await asyncio.gather(keeping, return_exceptions=True)

    jumping_loop.run(play())

    assert {problem for at, problem in shown if at < 5} == {""}
    assert "no leader" in dict(shown)[max(at for at, _ in shown if at < 8)]
    assert shown[-1][1] == ""
    assert watched.records.announced


def test_row_problem_is_cleared_without_a_leader(monkeypatch: pytest.MonkeyPatch):
    watched = Watched(monkeypatch, schema.too_old(5, 3))

    async def play() -> None:
        await watched.keep(3)
        assert watched.records.problem
        watched.leader = ""
        await watched.keep(3)

    jumping_loop.run(play())

    assert watched.records.problem == ""


def test_remember_with_a_stale_view_keeps_dropped_members(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The query is answered only when the node leads alone, in the new epoch."""
    me = Identity(cluster_uuid="u", controller_id="0", dqlite_id=1, epoch=Epoch(1, "a"), state="member", fingerprint="")
    facts = tuple(MemberFact(i + 1, f"controller-{i}-{i + 1}", "voter") for i in range(2))
    cluster_view = ClusterView(me, Probe(me.name, facts))
    left = Known("1", "controller-1-2", "10.0.0.11", dropped=True)
    store = Store(tmp_path)
    store.save_members(Members())
    records = records_of(store, AddressBook())
    records.roster.known.load()

    async def rows(_: object) -> tuple[tuple[node_rows.NodeRow, ...], tuple[Known, ...]]:
        store.save_members(Members(known=(left,)))
        records.roster.known.load()
        return (), ()

    monkeypatch.setattr(node_rows, "rows", rows)
    conf = ControllerConf(controller_id="0", generation=5, db_bind_addresses={})
    asyncio.run(records.save_members(me, cluster_view, conf))

    assert records.roster.known.dropped == (left,)
    assert store.members().known == (left,)


def test_a_node_is_forgotten_when_its_controller_has_joined_with_another_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    """Otherwise `hactl recover` would ask for the data of nodes that no longer exist. Controller 2 is joining."""
    facts = (MemberFact(1, ME.name, "voter"), MemberFact(9, "controller-1-9", "voter"))
    records = records_of(Store(tmp_path), AddressBook())
    earlier = [Known("1", "controller-1-2"), Known("1", "controller-1-9", "10.0.0.11"), Known("3", "controller-3-4")]
    records.roster.known.save(known=tuple(earlier))

    async def rows(_: object) -> tuple[tuple[node_rows.NodeRow, ...], tuple[Known, ...]]:
        return (node_rows.NodeRow("2", "controller-2-3", "", 5),), ()

    monkeypatch.setattr(node_rows, "rows", rows)
    conf = ControllerConf(controller_id="0", generation=5, db_bind_addresses={})
    asyncio.run(records.save_members(ME, ClusterView(ME, Probe(ME.name, facts)), conf))

    found = {k.name: k.address for k in Store(tmp_path).members().known}
    assert found == {ME.name: "", "controller-1-9": "10.0.0.11", "controller-2-3": "", "controller-3-4": ""}


def test_member_of_a_removed_unit_is_forgotten_once_its_removal_is_committed(tmp_path: Path, monkeypatch):
    """1 has left, 2 still has its row, 3 is still a member, and only members.json can tell the charm about 4."""
    records = records_of(Store(tmp_path), AddressBook())
    records.roster.known.save(known=tuple(Known(i, f"controller-{i}-9", role="voter") for i in "1234"))
    rows = (node_rows.NodeRow("2", "controller-2-9", "", 5),)
    monkeypatch.setattr(node_rows, "rows", lambda _: asyncio.sleep(0, (rows, ())))
    members = (MemberFact(1, ME.name, "voter"), MemberFact(9, "controller-3-9", "voter"))
    addresses = {i: f"10.0.0.1{i}" for i in "0123"}
    conf = ControllerConf(controller_id="0", generation=5, db_bind_addresses=addresses, removed=tuple("1234"))

    asyncio.run(records.save_members(ME, ClusterView(ME, Probe(ME.name, members)), conf))

    assert [member.controller_id for member in Store(tmp_path).members().known] == ["0", "2", "3", "4"]


def test_truncation_of_uncommitted_entries_is_not_a_missing_segment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    store = Store(tmp_path)
    store.data_dir.mkdir()
    committed, uncommitted = raft_logs.closed(store.data_dir, 1, 1, 1), raft_logs.closed(store.data_dir, 3, 1)
    records = records_of(store, AddressBook())
    records.commit_index = lambda: 2
    monkeypatch.setattr(node_rows, "rows", lambda _: asyncio.sleep(0, ((), ())))
    view = ClusterView(ME, Probe(ME.name, (MemberFact(1, ME.name, "voter"),)))
    asyncio.run(records.save_members(ME, view, ControllerConf(controller_id="0", generation=5, db_bind_addresses={})))

    uncommitted.unlink()
    assert store.missing_entries() is None

    committed.unlink()
    assert store.missing_entries() == "entries 1 to 2 are missing"


def test_remember_keeps_addresses_saved_during_its_query(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Once a later configuration omits a member, no other source has its address."""
    me = Identity(cluster_uuid="u", controller_id="0", dqlite_id=1, epoch=Epoch(1, "a"), state="member", fingerprint="")
    cluster_view = ClusterView(me, Probe(me.name, (MemberFact(1, me.name, "voter"),)))
    store = Store(tmp_path)
    first = ControllerConf(controller_id="0", generation=1, db_bind_addresses={"0": "10.0.0.10"})
    records = records_of(store, AddressBook(addresses=first.db_bind_addresses))
    records.roster.known.save(generation=1, addresses=first.db_bind_addresses)
    both = {"0": "10.0.0.10", "1": "10.0.0.11"}

    async def rows(_: object) -> tuple[tuple[node_rows.NodeRow, ...], tuple[Known, ...]]:
        records.roster.known.save(generation=2, addresses=both)
        return (), ()

    monkeypatch.setattr(node_rows, "rows", rows)
    asyncio.run(records.save_members(me, cluster_view, first))

    assert store.members().addresses == both


@pytest.mark.parametrize(("leader", "left"), [("controller-0-1", {"0", "1", "4"}), ("controller-1-2", set("01234"))])
def test_only_the_leader_deletes_rows_of_departed_non_members(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, leader: str, left: set[str]
):
    """Controller 1 has departed but is still a member. Controller 4 is not a member yet, but may be joining."""
    members = tuple(MemberFact(i + 1, f"controller-{i}-{i + 1}", "voter") for i in range(2))
    there = {str(i): node_rows.NodeRow(str(i), f"controller-{i}-{i + 1}", "", 5) for i in range(5)}

    async def rows(_: object) -> tuple[tuple[node_rows.NodeRow, ...], tuple[Known, ...]]:
        return tuple(there.values()), ()

    async def delete(_: object, name: str) -> None:
        del there[controller_of(name)]

    monkeypatch.setattr(node_rows, "rows", rows)
    monkeypatch.setattr(node_rows, "delete", delete)
    records = records_of(Store(tmp_path), AddressBook())
    conf = ControllerConf(controller_id="0", generation=5, departed=("1", "2", "3"))
    asyncio.run(records.save_members(ME, ClusterView(ME, Probe(leader, members)), conf))

    assert there.keys() == left


@pytest.mark.parametrize(
    ("said", "knows"),
    [
        ({"name": "controller-1-2", "epoch": Epoch(0, "old")}, False),
        ({"name": "controller-1-2", "epoch": Epoch(0, "old"), "superseded": ME.epoch}, True),
        ({"name": "controller-1-2", "epoch": ME.epoch}, True),
        ({"name": "controller-1-9", "epoch": Epoch(0, "old")}, True),
        ({}, True),
    ],
)
def test_dropped_member_counts_as_refused_once_its_answer_shows_it(said: dict[str, Any], knows: bool):
    left = Known("1", "controller-1-2", dropped=True)
    view = ClusterView(ME, answers={"1": Answer(accepted=True, controller_id="1", **said)})

    assert memberrecords._refused((left,), view, ME) == ([left.name] if knows else [])
    assert memberrecords._refused((left,), ClusterView(ME), ME) == [], "it does not answer"


def test_member_missing_from_the_configuration_keeps_its_row_address(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    facts = (MemberFact(1, ME.name, "voter"), MemberFact(2, "controller-1-2", "voter"))
    records = records_of(Store(tmp_path), AddressBook(addresses={"0": "10.0.0.10"}))

    async def rows(_: object) -> tuple[tuple[node_rows.NodeRow, ...], tuple[Known, ...]]:
        found = [
            ("0", ME.name, "10.0.0.99"),
            ("1", "controller-1-2", "10.0.0.11"),
            ("2", "controller-2-3", "10.0.0.12"),
        ]
        return tuple(node_rows.NodeRow(*row, 5) for row in found), ()

    monkeypatch.setattr(node_rows, "rows", rows)
    conf = ControllerConf(controller_id="0", generation=5, db_bind_addresses={"0": "10.0.0.10"})
    asyncio.run(records.save_members(ME, ClusterView(ME, Probe(ME.name, facts)), conf))

    assert Store(tmp_path).members().addresses == {"0": "10.0.0.10", "1": "10.0.0.11"}


def test_a_node_that_lists_no_members_changes_no_record(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    records = records_of(Store(tmp_path), AddressBook(addresses={"0": "10.0.0.10"}))
    records.roster.known.save(recorded=5, recorded_by=("1",))
    before = Store(tmp_path).members()
    monkeypatch.setattr(node_rows, "rows", lambda _: asyncio.sleep(0, ((), ())))

    asyncio.run(records.save_members(ME, ClusterView(ME), ControllerConf(controller_id="0", generation=5)))

    assert Store(tmp_path).members() == before
