"""When the leader treats a silent program as busy."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from dbaccessor.member.proxy import busy_programs
from dbaccessor.network.handshake import Program
from fakes import jumping_loop


@pytest.mark.parametrize(
    ("member", "is_running", "is_busy"), [("leader", True, True), ("leader", False, False), ("down", True, False)]
)
def test_a_program_is_busy_only_if_its_member_sees_it_run(monkeypatch, member, is_running, is_busy):
    monkeypatch.setattr(busy_programs.processes, "is_running", lambda _: is_running)
    dialer = Mock(open_stream=AsyncMock(side_effect=ConnectionRefusedError), timing=Mock(ask_seconds=60))
    dialer.caller.name = "leader"

    async def play():
        async with asyncio.TaskGroup() as group:
            inquiry = busy_programs.Inquiry(dialer, Program(member, None), 60, group)
            await asyncio.sleep(2)
            inquiry.close()
        return inquiry.is_busy

    assert jumping_loop.run(play()) is is_busy
