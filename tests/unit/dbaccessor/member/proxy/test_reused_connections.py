"""A client reuses the connection on which it found the leader, if that connection is equivalent to a new one."""

import asyncio
from unittest import mock

import msgspec
import pytest

from dbaccessor.client import connectors
from dbaccessor.client.connectors import MemberConnector
from dbaccessor.network import dial
from dbaccessor.state.identity import node_name


@pytest.fixture(autouse=True)
def _one_question(monkeypatch):
    """If the search has just asked again, its connection is busy, and the client opens another."""
    monkeypatch.setattr(connectors, "_PAUSE_SECONDS", 1.0)


def count_handshakes(pair, meanwhile=lambda: None, *, name=None, is_extra=False):
    zero, one = pair
    one.proxy.facts = msgspec.structs.replace(one.proxy.facts, leading=True)

    async def play():
        connector = MemberConnector(zero.dialer, lambda: None)
        deadline = asyncio.get_running_loop().time() + 10
        leader = await connector.find_leader(deadline=deadline)
        meanwhile()
        (await connector._connect(name or leader, deadline, is_extra=is_extra)).close()

    with mock.patch.object(dial, "_open_tls", wraps=dial._open_tls) as handshake:
        asyncio.run(play())
    assert one.hellos[-1].purpose == "client"
    return handshake.call_count


def test_the_search_and_the_first_connection_share_a_handshake(pair):
    assert count_handshakes(pair) == 1


def test_an_extra_connection_has_its_own_handshake(pair):
    assert count_handshakes(pair, is_extra=True) == 2


def test_a_connection_that_the_leader_has_closed_is_replaced(pair):
    thread = pair[1].proxy.thread

    assert count_handshakes(pair, lambda: thread.wait_for(thread.drop_connections(), 5)) == 2


def test_an_old_connection_is_not_reused(pair, monkeypatch):
    monkeypatch.setattr(dial, "_REUSE_SECONDS", 0)

    assert count_handshakes(pair) == 2


def test_a_new_certificate_needs_a_new_handshake(pair, authority, tmp_path):
    assert count_handshakes(pair, lambda: authority.write(tmp_path / "0", "0")) == 2


def test_another_controller_at_the_address_is_still_noticed(pair):
    dialer = pair[0].dialer
    dialer.book = dial.AddressBook(dialer.book.port, {"2": "127.0.0.1"})

    with pytest.raises(dial.DialError, match="certificate"):
        count_handshakes(pair, name=node_name("2", 5))
