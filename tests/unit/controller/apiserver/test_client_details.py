"""The charm's hooks have the current client details for as long as an application is related."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from controller.apiserver.apiserver import ClientDetails, DetailsForCharm
from dbaccessor import errors
from fakes import jumping_loop
from fakes.fake_domain import UUID, Fakes


class Run:
    """The details of a fake cluster."""

    def __init__(self) -> None:
        self.fakes = Fakes("PEM")
        self.fakes.addresses.publish(["10.0.0.4:17070"], ["10.0.0.5:17070", "[fd00::5]:17070"])
        self.hooks: Any = SimpleNamespace(clients=None, current_clients_digest=None)
        self.details = DetailsForCharm(self.fakes.controller, self.fakes.addresses, self.hooks)

    def later(self) -> str | None:
        """Return what the hooks know some seconds later."""

        async def some_seconds() -> None:
            running = asyncio.create_task(self.details.run())
            await asyncio.sleep(5)
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)

        jumping_loop.run(some_seconds())
        return self.hooks.current_clients_digest  # type: ignore[no-any-return]


def test_the_details_are_the_clients_addresses_and_the_authorities():
    found = asyncio.run(Run().details.present())

    assert found == ClientDetails(UUID, ("10.0.0.4:17070", "10.0.0.5:17070", "[fd00::5]:17070"), "PEM")


def test_hooks_get_the_latest_details_once_an_application_is_related():
    run = Run()
    assert run.later() is None, "no application is related"
    run.hooks.clients = ""
    known = [run.later()]
    run.fakes.addresses.publish(["10.0.0.4:17070"], ["10.0.0.5:17070", "[fd00::5]:17070"])
    assert run.later() == known[0]
    run.fakes.addresses.publish(["10.0.0.9:17070"])
    known.append(run.later())
    run.fakes.controller._ca_cert = "NEW"
    known.append(run.later())

    assert len({*known}) == 3
    assert known[2] == asyncio.run(run.details.present()).digest


def test_hooks_keep_the_last_details_without_a_leader(monkeypatch: pytest.MonkeyPatch):
    async def no_leader() -> None:
        raise errors.NotReady("no leader")

    run = Run()
    run.hooks.clients = ""
    known = run.later()
    run.fakes.addresses.publish(["10.0.0.9:17070"])
    monkeypatch.setattr(run.fakes.addresses, "for_clients", no_leader)

    assert run.later() == known is not None
