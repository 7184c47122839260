"""The worker learns that one of the proxy's essential tasks has died."""

import asyncio

import pytest

from dbaccessor.member.proxy.proxy_thread import ProxyThread


def test_failed_background_task_is_reported_and_the_thread_still_stops():
    async def run_out_of_memory():
        raise MemoryError

    async def play():
        thread = ProxyThread()
        thread.background.append(run_out_of_memory)
        thread.start()
        await thread.stop()
        return thread

    with pytest.raises(RuntimeError, match="MemoryError"):
        asyncio.run(play()).raise_if_failed()
