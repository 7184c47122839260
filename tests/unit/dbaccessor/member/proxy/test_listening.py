"""`Listening`: whether a controller knows that the others cannot reach it."""

import asyncio
import socket
from unittest.mock import AsyncMock, Mock, call

import pytest

from dbaccessor.conf import ControllerConf
from dbaccessor.member.proxy import listener, transport
from dbaccessor.member.proxy.listening import Listening
from dbaccessor.network import lookup
from message_facts import has_facts


@pytest.mark.parametrize(("address", "lost"), [("127.0.0.1", False), ("192.0.2.1", True)])
def test_a_controller_whose_address_is_gone_knows_that_it_is_unreachable(address, lost):
    """It could still call its peers, and would blame them for their silence."""
    conf = ControllerConf(controller_id="0", generation=1, db_bind_addresses={"0": address}, tls="off")
    dialer, proxy, _ = transport.create(on_request=None, on_hello=None, on_answer=None)
    listening = Listening(dialer, proxy)

    async def listen():
        proxy.start()
        proxy.listening = (address, conf.dqlite_port)
        await listening.listen(conf)
        await proxy.stop()

    asyncio.run(listen())

    assert listening.unreachable is lost
    if lost:
        assert has_facts(str(listening.problem), address, "not on this machine")
    else:
        assert listening.problem is None


def listen_on(listening, address, other="127.0.0.9"):
    addresses = {"0": address, "1": other}
    asyncio.run(
        listening.listen(
            ControllerConf(controller_id="0", generation=1, dqlite_port=7000, db_bind_addresses=addresses, tls="off")
        )
    )


def resolve_to(monkeypatch, *ips, error=None):
    found = [lookup.Endpoint("db.test", ip, 0) for ip in ips]
    monkeypatch.setattr(lookup, "recent", Mock(return_value=found, side_effect=error))
    monkeypatch.setattr(lookup, "resolve", AsyncMock(return_value=found, side_effect=error))


@pytest.mark.parametrize(("before", "closes"), [("127.0.0.2", False), ("127.0.0.9", True), ("::", True)])
def test_old_listener_closes_first_if_it_has_a_peer_address_or_the_wildcard(before, closes):
    proxy = AsyncMock(listening=(before, 7000))

    listen_on(Listening(Mock(keyring=None), proxy), "127.0.0.1")

    assert proxy.mock_calls == [call.stop_listening()] * closes + [call.listen("127.0.0.1", 7000)]


@pytest.mark.parametrize(("error", "remedy"), [(lookup.Unresolved, "correct the name"), (lookup.NeedsTls, "secret")])
def test_an_unusable_name_is_a_problem_unless_the_member_listens_for_it_already(monkeypatch, error, remedy):
    listening = Listening(Mock(keyring=None), AsyncMock(listening=("127.0.0.1", 7000)))
    resolve_to(monkeypatch, "127.0.0.1")
    listen_on(listening, "db.test")
    resolve_to(monkeypatch, error=error("the cause"))

    listen_on(listening, "db.test")
    assert listening.problem is None

    listen_on(listening, "new.test")
    assert listening.problem.cause == "the cause"
    assert remedy in listening.problem.problem.remedy


def test_try_out_refuses_a_name_only_if_all_its_addresses_are_taken(monkeypatch):
    with socket.create_server(("127.0.0.2", 0)) as taken:
        address = f"db.test:{taken.getsockname()[1]}"
        resolve_to(monkeypatch, error=lookup.Unresolved("not yet"))
        asyncio.run(listener.check_can_listen(address, local_only=True))
        resolve_to(monkeypatch, "127.0.0.2", "127.0.0.3", "127.0.0.4")
        asyncio.run(listener.check_can_listen(address, local_only=True))

        resolve_to(monkeypatch, "127.0.0.2")
        with pytest.raises(listener.CannotListen, match="in use"):
            asyncio.run(listener.check_can_listen(address, local_only=True))


@pytest.mark.parametrize(("ip", "is_ipv6_only"), [("::", False), ("::1", True)])
def test_only_the_ipv6_wildcard_also_listens_for_ipv4(monkeypatch, ip, is_ipv6_only):
    monkeypatch.setattr(socket, "socket", lambda family, _: Mock(family=family))

    listener.open_listener(ip, 7000).setsockopt.assert_any_call(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, is_ipv6_only)
