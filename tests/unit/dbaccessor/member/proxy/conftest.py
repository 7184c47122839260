"""Fixtures for controllers that listen on loopback, with certificates from one authority."""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from clusters.proxy_pair import Controller, free_port
from dbaccessor.member.proxy import revocation
from dbaccessor.network.tls.tls_contexts import Keyring
from samples.certificate_authority import TestAuthority


@pytest.fixture(autouse=True)
def _short_poll_interval(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the proxy's check of admitted connections, which runs once a second by default."""
    monkeypatch.setattr(revocation, "POLL_SECONDS", 0.1)


@pytest.fixture
def authority() -> TestAuthority:
    return TestAuthority()


@pytest.fixture
def start(authority: TestAuthority, tmp_path: Path) -> Iterator[Callable[..., Controller]]:
    """Yield a function that starts a controller on loopback, with a certificate from the shared authority."""
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    controllers: list[Controller] = []

    def make(controller_id: str, *, tls: bool = True) -> Controller:
        directory = tmp_path / controller_id
        keyring = Keyring(authority.write(directory, controller_id), controller_id) if tls else None
        controller = Controller(controller_id, keyring)
        controllers.append(controller)
        controller.proxy.start()
        asyncio.run_coroutine_threadsafe(controller.proxy.listen("127.0.0.1", free_port()), loop).result(5)
        return controller

    yield make
    for controller in controllers:
        asyncio.run_coroutine_threadsafe(controller.proxy.stop(), loop).result(5)
        controller.node.close()
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


@pytest.fixture
def pair(start: Callable[..., Controller]) -> tuple[Controller, Controller]:
    zero, one = start("0"), start("1")
    zero.meet(one)
    one.meet(zero)
    return zero, one


@pytest.fixture(autouse=True)
def _log(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
