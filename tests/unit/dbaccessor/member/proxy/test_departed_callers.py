"""What a departed controller, or one with a certificate from a retired authority, may still do."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from clusters.proxy_pair import EPOCH, Controller, ask, connect, connect_for_payload, joining, members, wait_for_log
from dbaccessor.dqlite.local_node import MemberFact
from dbaccessor.member.proxy import revocation
from dbaccessor.network.dial import Caller, DialError, RefusedByPeer
from dbaccessor.network.handshake import Answer, Hello
from dbaccessor.network.tls.tls_contexts import Peer
from dbaccessor.state.identity import Epoch
from fakes import jumping_loop


class TestGoneForGood:
    @pytest.fixture(params=["departed", "retired"])
    def gone(self, request, pair, authority, tmp_path) -> tuple[Controller, Controller]:
        zero, one = pair
        if request.param == "departed":
            one.proxy.departed = frozenset({"0"})
        else:
            authority.rotate(retire=True)
            authority.write(tmp_path / "1", "1")
        return zero, one

    def test_gone_peer_is_refused_but_may_ask_for_the_identity(self, gone):
        zero, one = gone
        for dial in (
            lambda: zero.raft_dialer.connect(one.name),
            lambda: asyncio.run(zero.dialer.open_client(one.name)),
            lambda: asyncio.run(zero.dialer.membership(one.name, joining(zero), 5)),
        ):
            with pytest.raises(RefusedByPeer, match=r"has permanently left the cluster|the authority that signed"):
                dial()
        assert ask(zero).epoch == EPOCH

    def test_gone_peer_is_served_while_a_member_but_cannot_join(self, gone):
        zero, one = gone
        one.proxy.facts = msgspec.structs.replace(one.proxy.facts, members=members(zero, one))

        near, far = connect(zero, one)

        near.close()
        far.close()
        with pytest.raises(RefusedByPeer):
            asyncio.run(zero.dialer.membership(one.name, joining(zero), 5))
        assert asyncio.run(zero.dialer.membership(one.name, joining(zero, "leave"), 5)).done

    def test_gone_peer_is_refused_under_the_id_of_another_member(self, gone):
        """It can learn the ids of the members at any time."""
        zero, one = gone
        one.proxy.facts = msgspec.structs.replace(one.proxy.facts, members=members(one))
        zero.dialer.caller = Caller("u", EPOCH, "0", one.dqlite_id)

        for dial in (
            lambda: zero.raft_dialer.connect(one.name),
            lambda: asyncio.run(zero.dialer.open_client(one.name)),
            lambda: asyncio.run(zero.dialer.open_stream(one.name, "terms")),
            lambda: asyncio.run(zero.dialer.membership(one.name, joining(zero, "leave"), 5)),
        ):
            with pytest.raises(RefusedByPeer, match=r"has permanently left the cluster|the authority that signed"):
                dial()

    def test_departure_closes_connections_opened_under_another_id(self, pair, caplog):
        zero, one = pair
        one.proxy.facts = msgspec.structs.replace(one.proxy.facts, members=members(one))
        zero.dialer.caller = Caller("u", EPOCH, "0", one.dqlite_id)
        near, far = connect(zero, one)
        with near, far:
            one.proxy.departed = frozenset({"0"})
            near.settimeout(5)
            assert near.recv(1) == b""
            wait_for_log(caplog, "closed a connection from member 0 (raft): member 0 has permanently left the cluster")

    def test_connections_of_a_departed_peer_close_with_its_membership(self, pair, start, caplog):
        zero, one = pair
        two = start("2")
        two.meet(one)
        one.proxy.facts = msgspec.structs.replace(one.proxy.facts, members=members(zero, one, two))
        near, far = connect(zero, one)
        kept, kept_far = connect_for_payload(two, one)
        with near, far, kept, kept_far:
            one.proxy.departed = frozenset({"0"})
            near.settimeout(4 * revocation.POLL_SECONDS)
            with pytest.raises(TimeoutError):  # Raft counts it as a member still.
                near.recv(1)

            one.proxy.facts = msgspec.structs.replace(one.proxy.facts, members=members(one, two))
            near.settimeout(5)
            assert near.recv(1) == b""
            wait_for_log(caplog, "closed a connection from member 0 (raft): member 0 has permanently left the cluster")
            kept.sendall(b"still here")
            assert kept_far.recv(100) == b"still here"

    def test_gone_peer_learns_a_newer_epoch_in_both_directions(self, gone):
        zero, one = gone
        newer = Epoch(2, "bb")
        one.proxy.facts = msgspec.structs.replace(one.proxy.facts, epoch=newer)
        one.dialer.caller = Caller("u", newer, "1", one.dqlite_id)

        ask(zero)
        ask(one)

        assert zero.answers[-1].epoch == newer
        assert zero.hellos[-1].epoch == newer

    def test_newer_epoch_announced_by_a_retired_peer_is_ignored(self, pair, authority, tmp_path):
        zero, one = pair
        authority.rotate(retire=True)
        authority.write(tmp_path / "1", "1")
        newer = Epoch(2, "bb")
        zero.proxy.facts = msgspec.structs.replace(zero.proxy.facts, epoch=newer)
        zero.dialer.caller = Caller("u", newer, "0", zero.dqlite_id)

        with pytest.raises(DialError, match="announced a newer epoch, but the authority"):
            ask(one)
        ask(zero)

        assert one.answers == []
        assert one.hellos == []


@pytest.mark.parametrize("known", [(), (MemberFact(8, "controller-1-8", "voter"),)])
def test_a_departed_peer_keeps_its_connection_while_the_members_are_unknown(known):
    """It may still be a voter that the quorum needs."""
    admitted = revocation.Admitted(AsyncMock(return_value=Answer(accepted=True, members=known)), lambda: {"0"}, Mock())
    departed = Mock()
    without_tls = Mock()
    admitted.add(without_tls, revocation.Accepted("127.0.0.1", Hello(purpose="raft"), None))
    admitted.add(departed, revocation.Accepted("127.0.0.1", Hello(purpose="raft", dqlite_id=7), Peer("0")))

    with pytest.raises(TimeoutError):
        jumping_loop.run(asyncio.wait_for(admitted.watch(), 2 * revocation.POLL_SECONDS))

    assert (departed.cancel.called, without_tls.cancel.called) == (bool(known), False)
