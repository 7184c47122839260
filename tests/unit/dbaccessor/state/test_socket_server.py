"""The bytes on a member's sockets, which released programs and commands also read."""

import asyncio
import socket

import pytest

from dbaccessor import errors
from dbaccessor.standalone import command_socket, member_client, messages
from dbaccessor.state import socket_codec, socket_server, unix_sockets


def exchange(server, directory, name, request=b""):
    """Return all that the server sends in answer to these bytes."""

    def call():
        with socket.socket(socket.AF_UNIX) as stream:
            unix_sockets.connect(stream, directory, name, 30)
            if request:
                stream.sendall(request)
            return socket_codec.receive_reply(stream)

    async def run():
        async with server:
            return await asyncio.to_thread(call)

    return asyncio.run(run())


def command(directory, request):
    async def execute(request):
        raise errors.NotReady(f"no leader for {request.member}")

    return exchange(command_socket.serving(directory, execute), directory, "commands.socket", request)


def test_a_large_reply_arrives_whole_as_compact_utf8_without_a_newline(tmp_path):
    text = "é" * (1 << 20)

    async def handle(caller):
        caller.reply({"a": text})

    assert exchange(socket_server.serving(tmp_path, "s", handle), tmp_path, "s") == b'{"a":"%s"}' % text.encode()


def test_a_command_gets_the_released_reply(tmp_path):
    reply = command(tmp_path, b'{"command":"remove-member","member":"2"}\n')

    assert reply == b'{"text":"no leader for 2","error":"NotReady"}'


@pytest.mark.parametrize("message", [{"command": "later"}, command_socket.Request("remove-member", "\udcff")])
def test_a_command_that_is_unknown_or_not_utf8_is_refused(tmp_path, message):
    assert command(tmp_path, socket_codec.encode_line(message)).endswith(b'"error":"Refused"}')


def test_a_silent_caller_is_disconnected(tmp_path, monkeypatch):
    monkeypatch.setattr(socket_server, "_FIRST_LINE_SECONDS", 0.01)

    assert command(tmp_path, b"") == b""


def test_a_caller_with_too_much_left_to_read_gets_no_further_line(tmp_path):
    async def handle(caller):
        caller.send_line("x" * (16 << 20))
        caller.send_line("dropped")

    assert exchange(socket_server.serving(tmp_path, "s", handle), tmp_path, "s").count(b"\n") == 1


def test_lines_keep_their_released_form_and_may_arrive_in_parts(monkeypatch):
    monkeypatch.setattr(socket_codec, "_RECEIVE_BYTES", 7)
    entry = messages.Log("a", 10, "\udcff\n")
    line = b'{"type": "Log", "name": "a", "level": 10, "text": "\\udcff\\n"}\n'
    sender, receiver = socket.socketpair()
    with sender:
        sender.sendall(b'{"type": "Later"}\n' + line + line[:-1])

    with receiver:
        assert list(member_client.receive(receiver)) == [None, entry]
    assert socket_codec.encode_line(entry) == line
