"""The worker learns that one of the proxy's essential tasks has died, while an optional one is restarted."""

import asyncio
import threading

import pytest

from dbaccessor.member.proxy.proxy_thread import ProxyThread
from dbaccessor.support import optional_tasks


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


def test_failed_optional_task_is_logged_and_restarted(monkeypatch, caplog):
    monkeypatch.setattr(optional_tasks, "_FIRST_DELAY_SECONDS", 0.0)
    errors, recovered = [MemoryError(), KeyError("bug")], threading.Event()

    async def fail_twice():
        if errors:
            raise errors.pop()
        recovered.set()
        await asyncio.Event().wait()

    async def play():
        thread = ProxyThread()
        thread.optional.append(fail_twice)
        thread.start()
        assert await asyncio.to_thread(recovered.wait, 30)
        await thread.stop()
        thread.raise_if_failed()

    asyncio.run(play())

    assert [record.exc_info[0] for record in caplog.records] == [KeyError, MemoryError]
