"""The filter for an application's requests, however they are fragmented, and a node that cannot confine them."""

import asyncio
import contextlib
import socket

import pytest

from dbaccessor import errors
from dbaccessor.dqlite import local_node
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.wire import Request, RequestType
from dbaccessor.member.proxy import confinement
from dbaccessor.network.tls.grants import Grant
from dbaccessor.network.tls_stream import Stream
from fakes import fake_node

REMOVE = wire.encode(Request(RequestType.REMOVE, (7,)))
ALLOWED = 2 * wire.encode(Request(RequestType.QUERY_SQL, (0, "SELECT ?"), (REMOVE,)))


@pytest.mark.parametrize("size", [1, 3, 7, 8, 9, 50, 1000])
def test_no_byte_of_a_forbidden_request_passes(size):
    requests = confinement.RequestFilter()
    passed = bytearray()

    def feed(data):
        for start in range(0, len(data), size):
            passed.extend(requests.feed(memoryview(data[start : start + size])))

    feed(ALLOWED)
    assert passed == ALLOWED
    with pytest.raises(confinement.Forbidden):
        feed(ALLOWED + REMOVE)
    assert (2 * ALLOWED).startswith(passed)


def test_the_open_fails_on_a_node_that_cannot_confine(monkeypatch):
    monkeypatch.setattr(confinement, "_check_listed", lambda *_: asyncio.sleep(0))
    monkeypatch.setattr(confinement, "_check_credential", lambda *_: asyncio.sleep(0))
    failure = confinement._encode_failure(wire.Failure(1, "not leader"))
    application, outer = socket.socketpair()
    node, inner = socket.socketpair()
    with application, outer, node, inner:
        application.sendall(wire.HELLO + wire.encode(Request(RequestType.OPEN, ("shop", 0, ""))))
        node.sendall(wire.HEADER.pack(1, 4, 0, 0) + bytes(8) + failure)

        is_open = asyncio.run(confinement.open_database(Stream(outer), Stream(inner), Grant("shop", "", 1, 1), 7))

        assert not is_open
        assert "not leader" in confinement._decode(application.recv(1000)).message


OPENED = fake_node.message(4, bytes(8))


def answer_to_open(monkeypatch, about_list, about_database=b""):
    """Let the node give these answers on its two connections. Return the failure that the application gets."""
    with contextlib.ExitStack() as stack:
        ends = (stack.enter_context(end) for _ in range(3) for end in socket.socketpair())
        application, outer, node, inner, list_node, list_inner = ends
        monkeypatch.setattr(local_node, "open_socket", lambda _: asyncio.sleep(0, list_inner))
        application.sendall(wire.HELLO + wire.encode(Request(RequestType.OPEN, ("shop", 0, ""))))
        list_node.sendall(about_list)
        node.sendall(about_database)
        assert not asyncio.run(confinement.open_database(Stream(outer), Stream(inner), Grant("shop", "", 1, 1), 7))
        return confinement._decode(application.recv(1000))


@pytest.mark.parametrize(("code", "told"), [(errors.NOT_LEADER, errors.NOT_LEADER), (1, errors.NOT_FOUND)])
def test_unreadable_database_list_fails_the_open_with_a_retryable_code(monkeypatch, code, told):
    failure = answer_to_open(monkeypatch, OPENED + fake_node.failure(code, "the cause"))

    assert failure.code == told
    assert "the cause" in failure.message


def test_unreadable_list_of_credentials_fails_the_open_with_a_retryable_code(monkeypatch):
    monkeypatch.setattr(confinement, "_check_listed", lambda *_: asyncio.sleep(0))

    assert answer_to_open(monkeypatch, OPENED + fake_node.failure(1, "the cause")).code == errors.NOT_FOUND


def test_a_connection_ends_if_the_node_does_not_confirm_its_limits(monkeypatch):
    monkeypatch.setattr(confinement, "_check_credential", lambda *_: asyncio.sleep(0))
    with pytest.raises(confinement.Forbidden, match="not confirm"):
        answer_to_open(monkeypatch, OPENED + fake_node.rows(1), OPENED + fake_node.rows(0))
