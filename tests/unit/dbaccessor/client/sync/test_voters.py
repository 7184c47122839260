"""Which voters confirm a blocking read."""

import contextlib
import socket
from types import SimpleNamespace

import pytest

from dbaccessor.client.core.leader_check import KnownLeader
from dbaccessor.client.sync import leader_check
from dbaccessor.client.sync.stream import Stream
from dbaccessor.network import raft_terms

CONNECTION = SimpleNamespace(name="leader", caller_identity="epoch 1")
KNOWN = KnownLeader("epoch 1", "leader", 7, frozenset({"leader", "b", "c"}))


@pytest.fixture
def pool(monkeypatch):
    """Voters with one connection, to b. `pool.far` is its other end."""
    monkeypatch.setattr(leader_check.Voters, "_dial", lambda *_: None)
    near, far = socket.socketpair()
    made = leader_check.Voters(None)
    made._idle.append(leader_check._Voter("b", "epoch 1", Stream(near)))
    made.far = far
    with near, far:
        yield made


def confirmed_by(pool, newest, known=KNOWN, connection=CONNECTION):
    poll = pool.poll(connection, known)
    poll.begin()
    if newest is not None:
        with contextlib.suppress(BrokenPipeError):
            pool.far.send(raft_terms.ANSWER.pack(newest, 0, 0))
    return poll.confirmed_by()


def test_a_voter_confirms_only_while_it_has_seen_no_later_term(pool):
    assert [confirmed_by(pool, newest) for newest in (6, 7, 8)] == [{"b"}, {"b"}, set()]


def test_late_answer_does_not_confirm_the_next_read(pool):
    assert confirmed_by(pool, None) == set()
    assert confirmed_by(pool, 7) == set()


@pytest.mark.parametrize("change", [{"term": 0}, {"leader": "c"}, {"identity": "epoch 0"}])
def test_term_known_for_another_leader_or_epoch_confirms_nothing(pool, change):
    assert confirmed_by(pool, 0, KNOWN._replace(**change)) == set()


def test_a_connection_of_another_epoch_confirms_nothing(pool):
    connection = SimpleNamespace(name="leader", caller_identity="epoch 2")

    assert confirmed_by(pool, 7, KNOWN._replace(identity="epoch 2"), connection) == set()


def test_connection_that_is_dialled_during_close_is_closed(monkeypatch):
    pool = leader_check.Voters(SimpleNamespace(caller="epoch 1"))
    near, far = socket.socketpair()
    monkeypatch.setattr(leader_check.dialing, "open_socket", lambda *_: pool.close() or near)

    with near, far:
        pool._dial("b")
        assert near.fileno() == -1
