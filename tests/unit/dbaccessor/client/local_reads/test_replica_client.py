"""When a program may read the replica. The applier's server is real, and the other members' responses are faked."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import sys
import threading
import types
from collections.abc import Iterator
from pathlib import Path

import pytest

from dbaccessor.client.local_reads import freshness, replica_client, shared_state
from dbaccessor.client.local_reads.replica_client import ReplicaClient
from dbaccessor.client.sync import dialing
from dbaccessor.dqlite.raft.read_index import ReadIndex
from dbaccessor.epoch import Epoch
from dbaccessor.member.replica.offer_server import OfferServer
from dbaccessor.network import raft_terms
from dbaccessor.network.dial import AddressBook, Caller, Dialer, DialError
from dbaccessor.network.raft_terms import TermReport, Terms
from samples import timings

EPOCH = Epoch(1, "a")
LEADER, SECOND, THIRD, STAND_BY = (f"controller-{n}-{n + 1}" for n in range(4))
AT_TEN = ReadIndex(term=7, needed=10, commit=10, changed=1)


class Machine:
    """The member `name` with a replica at position 10, in term 7. The third voter is paused."""

    def __init__(self, state_dir: Path, name: str, patch: pytest.MonkeyPatch, ending: contextlib.ExitStack) -> None:
        (state_dir / shared_state.FOLDER).mkdir()
        offer = shared_state.Offer("replica", "u", EPOCH, name, frozenset((LEADER, SECOND, THIRD)))
        self.server = OfferServer(state_dir / shared_state.FOLDER, offer)
        self.terms = Terms(1)
        ending.callback(self.server._resources.close)
        self.terms.begin(7)
        self.terms.watch(self.server.shared.show_term)
        self.server.shared.position = 10
        self.dialer = Dialer(Caller("u", EPOCH), AddressBook(), timings.PATIENT)
        self.others: dict[str, socket.socket] = {}
        self.third_resumes = threading.Event()
        ending.callback(self.third_resumes.set)

        def open_socket(_dialer: Dialer, _caller: Caller, name: str, _purpose: str) -> socket.socket:
            if name == THIRD:
                self.third_resumes.wait(30)
                raise DialError("timed out")
            near, far = socket.socketpair()
            self.others[name] = ending.enter_context(far)
            return near

        patch.setattr(dialing, "open_socket", open_socket)
        patch.setattr(replica_client, "APPLIER_SECONDS", 0.001)
        (accepting := threading.Thread(target=self.server.receive, args=(30,))).start()
        self.replica = ending.enter_context(contextlib.closing(ReplicaClient(state_dir, self.dialer)))
        accepting.join()
        self.callers = [ending.enter_context(key.data) for key in self.server._selector.get_map().values()]

    def is_fresh(self, answer: ReadIndex = AT_TEN, witness_term: int = 7) -> bool:
        if not self.others:
            self.replica.dial(LEADER)
        for name, stream in self.others.items():
            stream.send(answer.encode() if name == LEADER else raft_terms.ANSWER.pack(*TermReport(witness_term)))
        return self.replica.is_fresh(freshness.now())

    def has_leaders_state(self, index: int = 10, witness_term: int = 7, epoch: Epoch = EPOCH) -> bool:
        """Do what a transaction does after the leader of term 7 has granted it the write lock."""
        if not self.others:
            self.replica.dial(LEADER)
        for name in self.others.keys() - {LEADER}:
            self.others[name].send(raft_terms.ANSWER.pack(*TermReport(witness_term)))
        self.replica.ask_witnesses(terms := {})
        connection = types.SimpleNamespace(name=LEADER, caller_identity=Caller("u", epoch))
        return self.replica.has_leaders_state(connection, 7, index, terms)


@pytest.fixture
def machine(request, tmp_path: Path, monkeypatch) -> Iterator[Machine]:
    with contextlib.ExitStack() as ending:
        yield Machine(tmp_path, getattr(request, "param", SECOND), monkeypatch, ending)


def test_a_voter_asks_only_the_leader(machine: Machine):
    assert machine.is_fresh()
    assert list(machine.others) == [LEADER]


@pytest.mark.parametrize("machine", [LEADER, STAND_BY], indirect=True)
def test_a_paused_voter_is_not_waited_for_and_its_late_connection_is_closed(machine: Machine, monkeypatch):
    open_other_socket = dialing.open_socket
    near, far = socket.socketpair()
    third_is_dialled = threading.Event()

    def open_socket(dialer: Dialer, caller: Caller, name: str, purpose: str) -> socket.socket:
        if name == THIRD:
            third_is_dialled.set()
            machine.third_resumes.wait(30)
            return near
        assert purpose == "read-index" or third_is_dialled.wait(30)
        return open_other_socket(dialer, caller, name, purpose)

    monkeypatch.setattr(dialing, "open_socket", open_socket)

    with near, far:
        assert machine.is_fresh()
        machine.third_resumes.set()
        far.settimeout(30)
        assert far.recv(1) == b""


@pytest.mark.parametrize("machine", [LEADER], indirect=True)
def test_the_dial_fails_if_no_witness_is_reachable(machine: Machine, monkeypatch):
    def open_socket(_dialer: Dialer, _caller: Caller, name: str, _purpose: str) -> socket.socket:
        if name != LEADER:
            raise DialError("connection refused")
        return socket.socket()

    monkeypatch.setattr(dialing, "open_socket", open_socket)

    with pytest.raises(DialError, match="majority"):
        machine.replica.dial(LEADER)


def test_a_replica_behind_the_needed_index_is_not_read(machine: Machine):
    assert not machine.is_fresh(AT_TEN._replace(needed=11))
    assert machine.is_fresh(), "the replica stays usable"


@pytest.mark.parametrize("machine", [LEADER, STAND_BY], indirect=True)
def test_a_witness_in_a_newer_term_forbids_the_read(machine: Machine):
    assert machine.is_fresh()
    assert not machine.is_fresh(witness_term=8)


def test_the_members_own_newer_term_forbids_the_read(machine: Machine):
    machine.terms._record_term(3, 8, leads=True)

    assert not machine.is_fresh()


@pytest.mark.parametrize("event", ["the node stops", "the process dies", "the offer is withdrawn", "a new epoch"])
def test_shared_state_is_trusted_only_while_the_applier_maintains_it(machine: Machine, event: str):
    assert machine.is_fresh()
    {
        "the node stops": machine.terms.end,
        "the process dies": machine.callers[-1].close,
        "the offer is withdrawn": lambda: setattr(machine.server.shared, "position", 0),
        "a new epoch": lambda: setattr(machine.dialer, "caller", Caller("u", Epoch(2, "a-b"))),
    }[event]()

    assert not machine.is_fresh()


def test_a_transaction_needs_a_replica_that_has_reached_the_grants_index(machine: Machine):
    assert machine.has_leaders_state(index=9)
    assert not machine.has_leaders_state(index=11)
    assert machine.has_leaders_state(index=10)


@pytest.mark.parametrize("machine", [LEADER, STAND_BY], indirect=True)
def test_a_witness_in_a_newer_term_forbids_the_transaction(machine: Machine):
    assert machine.has_leaders_state()
    assert not machine.has_leaders_state(witness_term=8)


@pytest.mark.parametrize("event", ["a newer term", "the node stops", "the process dies", "the offer is withdrawn"])
def test_a_transaction_needs_the_members_own_confirmation(machine: Machine, event: str):
    assert machine.has_leaders_state()
    {
        "a newer term": lambda: machine.terms._record_term(3, 8, leads=True),
        "the node stops": machine.terms.end,
        "the process dies": machine.callers[-1].close,
        "the offer is withdrawn": lambda: setattr(machine.server.shared, "position", 0),
    }[event]()

    assert not machine.has_leaders_state()


def test_a_grant_from_another_epoch_forbids_the_transaction(machine: Machine):
    assert not machine.has_leaders_state(epoch=Epoch(2, "a-b"))


def test_a_replica_of_another_epoch_than_the_leaders_is_not_used(machine: Machine):
    machine.dialer.caller = Caller("u", Epoch(2, "a-b"))

    with pytest.raises(DialError, match="epoch 1.*epoch 2"):
        machine.replica.dial(LEADER)


def test_late_applier_response_is_not_used_for_a_later_request(machine: Machine):
    assert not machine.replica.has_intact_files("main")
    machine.server.answer(machine.server.receive(30), is_yes=True)

    assert not machine.replica.has_intact_files("main")
    assert machine.is_fresh()
    assert not machine.replica.has_intact_files("main")


@pytest.mark.xfail(
    sys.version_info >= (3, 14), reason="Python 3.14's `with` can keep a lock if a signal handler raises", strict=False
)
def test_an_exception_of_a_signal_handler_leaves_no_lock_behind(machine: Machine):
    machine.replica.close()
    before = signal.signal(signal.SIGVTALRM, signal.default_int_handler)
    try:
        for _ in range(50):
            with contextlib.suppress(KeyboardInterrupt):
                signal.setitimer(signal.ITIMER_VIRTUAL, 0.001)
                while True:
                    machine.replica.is_fresh(0)
            assert not machine.replica._lock._is_owned()
    finally:
        signal.signal(signal.SIGVTALRM, before)


def test_a_late_answer_of_the_leader_confirms_no_later_read(machine: Machine, monkeypatch):
    machine.replica.dial(LEADER)
    monkeypatch.setattr(replica_client, "_LEADER_SECONDS", 0)

    assert not machine.replica.is_fresh(freshness.now())
    with pytest.raises(BrokenPipeError):
        machine.is_fresh()


def test_a_python_without_memfd_create_has_shared_state_too(monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    with open(shared_state.new_descriptor(), "rb") as file:
        shared_state.SharedState(file.fileno()).position = 7

        assert shared_state.SharedState(file.fileno()).position == 7
