"""`Databases`: when a handle looks its database up in the list of databases, and when it dials."""

from __future__ import annotations

import asyncio
import json
from collections import defaultdict
from types import SimpleNamespace
from typing import Any

import pytest

from dbaccessor import errors
from dbaccessor.client.aio import pool
from dbaccessor.client.aio.namespaces import Databases
from dbaccessor.client.instruments import Namespace
from fakes import jumping_loop


class Leader:
    """A connector whose leader refuses to open any database, and records the names."""

    def __init__(self) -> None:
        self.opened: list[str] = []
        self.silent_nodes: set[str] = set()
        self.stalled_seconds = 0

    async def to_leader(self, *, deadline: float) -> Any:
        async def prepare(name: str, *, writes: bool, deadline_seconds: float) -> None:
            self.opened.append(name)
            raise errors.Refused("not today")

        return SimpleNamespace(prepare=prepare, close=lambda: None)


@pytest.mark.parametrize(("kind", "first"), [("database", "controller"), ("permanent", "leases")])
def test_only_a_permanent_database_is_opened_without_a_lookup(kind: str, first: str):
    leader: Any = Leader()

    async def play() -> None:
        databases = Databases(leader, None, defaultdict(Namespace))  # type: ignore[arg-type]
        handle = getattr(databases, kind)("leases")
        assert databases.database("leases") is handle
        with pytest.raises(errors.Refused, match="not today"):
            await handle.read("SELECT 1")

    asyncio.run(play())

    assert leader.opened == [first]


def test_concurrent_opens_share_a_lookup_in_the_list(monkeypatch: pytest.MonkeyPatch):
    leader: Any = Leader()
    looks: list[list[str]] = []

    async def read(_: str, params: tuple[int, str], *, deadline_seconds: float) -> Any:
        looks.append(json.loads(params[1]))
        await asyncio.sleep(0.01)
        return SimpleNamespace(rows=((json.dumps({name: "" for name in looks[-1] if name != "gone"}),),))

    async def explain_absence(*_: object, **__: object) -> errors.NoDatabase:
        return errors.NoDatabase("there is no database")

    async def play() -> list[BaseException | Any]:
        databases = Databases(leader, None, defaultdict(Namespace))  # type: ignore[arg-type]
        monkeypatch.setattr(databases.database("controller"), "read", read)
        monkeypatch.setattr(databases.unlisted("controller"), "run", explain_absence)
        names = ["first", "gone", *(f"m{number}" for number in range(300))]
        return await asyncio.gather(*(databases.database(n).read("SELECT 1") for n in names), return_exceptions=True)

    told = asyncio.run(play())

    assert len(looks) <= 2
    assert isinstance(told[1], errors.NoDatabase)
    assert len(leader.opened) == 301
    assert "gone" not in leader.opened


def test_a_database_without_a_leader_is_not_ready_at_its_own_deadline(monkeypatch: pytest.MonkeyPatch):
    async def read(*_: object, deadline_seconds: float) -> Any:
        await asyncio.sleep(deadline_seconds)
        raise errors.NotReady("no leader")

    async def play() -> None:
        databases = Databases(Leader(), None, defaultdict(Namespace))  # type: ignore[arg-type]
        monkeypatch.setattr(databases.database("controller"), "read", read)
        patient = asyncio.create_task(databases.database("one").read("SELECT 1", deadline_seconds=60))
        async with asyncio.timeout(5):
            with pytest.raises(errors.NotReady, match="'two'"):
                await databases.database("two").read("SELECT 1", deadline_seconds=0.05)
        patient.cancel()

    asyncio.run(play())


def test_dial_limit_exempts_the_leases_and_controller_databases(monkeypatch):
    class Silent(Leader):
        dials = 0

        async def to_leader(self, *, deadline):
            self.dials += 1
            await asyncio.Event().wait()

    async def listed(name, deadline):
        return ""

    async def play():
        leader = Silent()
        databases = Databases(leader, None, defaultdict(Namespace))
        monkeypatch.setattr(databases, "_look_up", listed)
        handles = [databases.database(f"m{number}") for number in range(30)]
        handles += [databases.permanent("leases"), databases.database("controller")]
        _, reads = await asyncio.wait([asyncio.create_task(h.read("SELECT 1")) for h in handles], timeout=1)
        assert leader.dials == pool.DIALS_AT_ONCE + 2
        for read in reads:
            read.cancel()

    jumping_loop.run(play())
