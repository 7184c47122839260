"""The api-server worker restarts immediately when its configured port changes."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any, cast

import pytest

from controller.apiserver import apiserver
from controller.apiserver.apiserver import ApiServer
from controller.apiserver.pages import Sources
from controller.engine import Bounce
from dbaccessor import errors
from samples.situations import conf


class NoDatabase:
    """A fake for an unresponsive database, and for hooks without a relation."""

    clients = None
    is_member = True

    def database(self, _: str) -> NoDatabase:
        return self

    async def read(self, *_: Any, **__: Any) -> object:
        raise errors.NotReady("no leader")


@pytest.mark.parametrize("tls", ["required", "off"])
def test_new_port_bounces_the_api_server(tmp_path: Path, monkeypatch, tls: str):
    monkeypatch.setattr(apiserver, "_POLL_SECONDS", 0.01)
    found = [conf(db_bind_addresses={"0": "127.0.0.1"}, api_port=0, tls=tls)]
    nothing = cast(Any, NoDatabase())

    async def play() -> None:
        sources = Sources(nothing, nothing, nothing, nothing)
        worker = ApiServer(tmp_path, lambda: found[0], nothing, nothing, sources, nothing)
        running = asyncio.create_task(worker.run())
        await asyncio.sleep(0.05)
        assert not running.done()
        found[0] = conf(db_bind_addresses={"0": "127.0.0.1"}, api_port=1, tls="required")
        with pytest.raises(Bounce, match="address or port in controller.conf changed"):
            async with asyncio.timeout(5):
                await running

    asyncio.run(play())
