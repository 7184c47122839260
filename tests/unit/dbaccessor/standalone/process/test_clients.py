"""A member counts the log records that its program is too slow to read."""

import asyncio
import logging
import socket

from dbaccessor.standalone import messages
from dbaccessor.standalone.messages import Hello, Log, State
from dbaccessor.standalone.process.clients import Clients
from dbaccessor.state.socket_server import Caller


def test_records_that_a_stalled_program_misses_are_counted_and_warnings_are_kept():
    async def play():
        ours, theirs = socket.socketpair()
        caller = Caller(*await asyncio.open_unix_connection(sock=ours))
        clients = Clients(None, State, asyncio.Event().wait)
        serving = asyncio.create_task(clients.serve(caller, Hello("", "", (), False)))
        await asyncio.sleep(0)
        for _ in range(2000):
            clients.log(Log("dbaccessor", logging.INFO, "x" * 1000))
        clients.log(Log("dbaccessor", logging.WARNING, "kept"))

        reader, writer = await asyncio.open_unix_connection(sock=theirs)
        texts = []
        async with asyncio.timeout(30):
            while "kept" not in texts:
                if isinstance(message := messages.decode(await reader.readline()), Log):
                    texts.append(message.text)
                clients.tick()
        writer.close()
        await serving
        return texts

    *delivered, notice, _ = asyncio.run(play())

    assert "dropped" in notice
    assert len(delivered) + int(notice.split()[0]) == 2000
