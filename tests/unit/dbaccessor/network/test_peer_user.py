"""The user at the other end of a loopback connection, by netlink and by /proc."""

import asyncio
import contextlib
import os
import socket

import pytest

from dbaccessor import timing
from dbaccessor.network import handshake, peer_user
from dbaccessor.network.dial import AddressBook, Caller, Dialer, DialError
from dbaccessor.network.handshake import Answer
from samples.situations import E1

pytestmark = pytest.mark.needs("root")

NOBODY = 65534


def socket_of(user, family=socket.AF_INET):
    made = socket.socket(family)
    os.fchown(made.fileno(), user, user)
    return made


@pytest.fixture(params=["_ask_netlink", "_read_proc"])
def one_source(request, monkeypatch):
    monkeypatch.setattr(peer_user, request.param, lambda *_: None)


@contextlib.contextmanager
def connection(user, address="127.0.0.1"):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.create_server((address, 0), family=family) as server, socket_of(user, family) as caller:
        caller.connect(server.getsockname())
        with server.accept()[0] as accepted:
            yield caller, accepted


@pytest.mark.parametrize("address", ["127.0.0.7", "::1"])
def test_the_callers_user_is_found(one_source, address):
    with connection(NOBODY, address) as (caller, accepted):
        assert (peer_user.user_of(accepted), peer_user.is_trusted(accepted)) == (NOBODY, False)
        assert (peer_user.user_of(caller), peer_user.is_trusted(caller)) == (0, True)


def test_a_caller_that_has_closed_does_not_count_as_root(one_source):
    with connection(NOBODY) as (caller, accepted):
        caller.sendall(b"a request")
        caller.close()

        assert peer_user.user_of(accepted) is None


def test_member_does_not_trust_a_listener_of_another_user():
    async def answer(reader, writer):
        os.fchown(writer.get_extra_info("socket").fileno(), NOBODY, NOBODY)
        writer.write(handshake.encode(Answer(accepted=True)))
        with contextlib.suppress(OSError):
            await reader.read()
        writer.close()

    async def ask(caller):
        async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
            book = AddressBook(port=server.sockets[0].getsockname()[1])
            try:
                return await Dialer(caller, book, timing.for_latency(500)).ask("127.0.0.1")
            finally:
                await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

    assert asyncio.run(ask(Caller())).accepted, "root's client may call every member"
    with pytest.raises(DialError, match="running as another user"):
        asyncio.run(ask(Caller("u", E1, "0", 100)))
