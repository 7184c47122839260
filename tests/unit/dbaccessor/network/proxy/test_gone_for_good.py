"""What one that has departed, or whose authority was replaced, may still do."""

from __future__ import annotations

import asyncio

import msgspec
import pytest

from dbaccessor.network import revocation
from dbaccessor.network.dial import Caller, DialError, RefusedByPeer
from dbaccessor.state.identity import Epoch
from proxypair import EPOCH, Controller, ask, connect, joining, members, told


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

    def test_it_is_refused_and_told_who_is_there(self, gone):
        zero, one = gone
        for dial in (
            lambda: zero.raft_dialer.connect(one.name),
            lambda: asyncio.run(zero.dialer.open_client(one.name)),
            lambda: asyncio.run(zero.dialer.membership(one.name, joining(zero), 5)),
        ):
            with pytest.raises(RefusedByPeer, match=r"has departed for good|the authority that signed"):
                dial()
        assert ask(zero).epoch == EPOCH

    def test_while_raft_counts_it_as_a_member_it_is_served_but_may_not_join_again(self, gone):
        zero, one = gone
        one.proxy.facts = msgspec.structs.replace(one.proxy.facts, members=members(zero, one))

        near, far = connect(zero, one)

        near.close()
        far.close()
        with pytest.raises(RefusedByPeer):
            asyncio.run(zero.dialer.membership(one.name, joining(zero), 5))
        assert asyncio.run(zero.dialer.membership(one.name, joining(zero, "leave"), 5)).done

    def test_the_dqlite_id_of_a_member_that_it_is_not_opens_nothing(self, gone):
        """Who is a member it is told whenever it asks."""
        zero, one = gone
        one.proxy.facts = msgspec.structs.replace(one.proxy.facts, members=members(one))
        zero.dialer.caller = Caller("u", EPOCH, "0", one.dqlite_id)

        for dial in (
            lambda: zero.raft_dialer.connect(one.name),
            lambda: asyncio.run(zero.dialer.open_client(one.name)),
            lambda: asyncio.run(zero.dialer.open_stream(one.name, "terms")),
            lambda: asyncio.run(zero.dialer.membership(one.name, joining(zero, "leave"), 5)),
        ):
            with pytest.raises(RefusedByPeer, match=r"has departed for good|the authority that signed"):
                dial()

    def test_nor_does_it_keep_anything_open(self, pair, caplog):
        zero, one = pair
        one.proxy.facts = msgspec.structs.replace(one.proxy.facts, members=members(one))
        zero.dialer.caller = Caller("u", EPOCH, "0", one.dqlite_id)
        near, far = connect(zero, one)
        with near, far:
            one.proxy.departed = frozenset({"0"})
            near.settimeout(5)
            assert near.recv(1) == b""
            told(caplog, "ended a connection of controller 0 (raft): controller 0 has departed for good")

    def test_what_it_opened_before_ends_with_its_membership_and_others_keep_theirs(self, pair, start, caplog):
        zero, one = pair
        two = start("2")
        two.meet(one)
        one.proxy.facts = msgspec.structs.replace(one.proxy.facts, members=members(zero, one, two))
        near, far = connect(zero, one)
        kept, kept_far = connect(two, one)
        with near, far, kept, kept_far:
            one.proxy.departed = frozenset({"0"})
            near.settimeout(4 * revocation.POLL_SECONDS)
            with pytest.raises(TimeoutError):  # Raft counts it as a member still.
                near.recv(1)

            one.proxy.facts = msgspec.structs.replace(one.proxy.facts, members=members(one, two))
            near.settimeout(5)
            assert near.recv(1) == b""
            told(caplog, "ended a connection of controller 0 (raft): controller 0 has departed for good")
            kept.sendall(b"still here")
            assert kept_far.recv(100) == b"still here"

    def test_it_hears_of_a_newer_epoch_whoever_calls(self, gone):
        zero, one = gone
        newer = Epoch(2, "bb")
        one.proxy.facts = msgspec.structs.replace(one.proxy.facts, epoch=newer)
        one.dialer.caller = Caller("u", newer, "1", one.dqlite_id)

        ask(zero)
        ask(one)

        assert zero.answers[-1].epoch == newer
        assert zero.hellos[-1].epoch == newer

    def test_a_newer_epoch_that_a_retired_one_announces_is_not_heard(self, pair, authority, tmp_path):
        zero, one = pair
        authority.rotate(retire=True)
        authority.write(tmp_path / "1", "1")
        newer = Epoch(2, "bb")
        zero.proxy.facts = msgspec.structs.replace(zero.proxy.facts, epoch=newer)
        zero.dialer.caller = Caller("u", newer, "0", zero.dqlite_id)

        with pytest.raises(DialError, match="announces a newer epoch, but the authority"):
            ask(one)
        ask(zero)

        assert one.answers == []
        assert one.hellos == []
