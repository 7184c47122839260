"""A real proxy on loopback, in front of a node that does not run."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from clusters.proxy_pair import EPOCH, free_port
from dbaccessor.client import connectors
from dbaccessor.member.proxy import transport
from dbaccessor.member.proxy.proxy import Proxy
from dbaccessor.network.handshake import Answer, Outcome
from samples import timings

PEER = Answer(
    accepted=True,
    controller_id="1",
    cluster_uuid="u",
    epoch=EPOCH,
    dqlite_id=101,
    name="controller-1-101",
    holds_data=True,
    running=False,
)


@pytest.fixture
def proxy() -> Iterator[Proxy]:
    """A real proxy on loopback whose node is not running. Its event loop runs on a separate thread."""

    async def refuse(_: object) -> Outcome:
        return Outcome(False, "not here")

    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    server = Proxy(refuse, lambda _: None)
    server.facts = PEER
    server.start()
    asyncio.run_coroutine_threadsafe(server.listen("127.0.0.1", free_port()), loop).result(5)
    yield server
    asyncio.run_coroutine_threadsafe(server.stop(), loop).result(5)
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


@pytest.fixture(autouse=True)
def _patient_proxies(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a proxy wait as long for a handshake as its caller does. Tests of this timeout set their own."""
    monkeypatch.setattr("dbaccessor.member.proxy.proxy._PREAMBLE_SECONDS", timings.PATIENT.connect_tls_seconds)


@pytest.fixture(autouse=True)
def _patient_dialers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the same timeouts to the code that creates its own dialer."""
    for module in (connectors, transport):
        monkeypatch.setattr(module, "timing", SimpleNamespace(for_latency=lambda: timings.PATIENT))
