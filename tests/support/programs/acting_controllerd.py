"""controllerd with extra workers that act under leases: `acting_controllerd.py FOLDER PLAN ARGUMENTS…`.

The plan is JSON. `managers` lists the participating ids, and `seconds` is the duration of the `act` lease. `keys` is
the number of leases that callers compete for, and `wall` specifies how far ahead the managers' wall clocks are.

The holder of `act` acts every few milliseconds. It appends the time just before its responsibility check to a
per-process file, and inserts a row through its fence. Callers claim, extend, revoke and wait in any order, and record
each time at which their check passed. They stop when FOLDER/enough exists.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
import sys
import time
from pathlib import Path
from typing import Any

from controller import daemon
from controller.controllerd import manifolds
from controller.engine import Getter, Manifold, Manifolds, Worker
from controller.leases import Denied, Key, Lost, Manager, Responsibility, Singular, is_responsible, singular
from controller.leases import manager as manager_module
from controller.leases.clock import Clock
from controller.node import Databases
from dbaccessor import errors
from dbaccessor.client.aio.schema import Patch, parse

NAMESPACE = "trial"
ACT = Key(NAMESPACE, "act", "act")
DATABASE = "acts"
PATCHES: tuple[Patch, ...] = (
    parse(
        "0001-act.sql",
        "CREATE TABLE act (id INTEGER PRIMARY KEY AUTOINCREMENT, epoch INTEGER NOT NULL, count INTEGER NOT NULL,"
        " holder TEXT NOT NULL);",
    ),
)
ACT_SECONDS = 0.01
WRITE_SECONDS = 0.05  # Each is a transaction on all controllers.
CALLER_SECONDS = 2.0


class History:
    """This process's actions, one per line. Each line is written before the action has any effect."""

    def __init__(self, folder: Path, own: str) -> None:
        self._file = (folder / f"done-{own}-{os.getpid()}.jsonl").open("a", buffering=1)

    def act(self, at: float, mine: Responsibility) -> None:
        self._tell(at=at, key=mine.key.name, holder=mine.holder, token=[mine.token.epoch, mine.token.count])

    def count(self, what: str) -> None:
        self._tell(at=time.monotonic(), what=what)

    def _tell(self, **facts: Any) -> None:
        self._file.write(json.dumps(facts) + "\n")


class Actor:
    def __init__(self, responsibility: Responsibility, databases: Databases, history: History) -> None:
        self._mine = responsibility
        self._databases = databases
        self._history = history

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._act())
            group.create_task(self._write())

    async def _act(self) -> None:
        while True:
            before = time.monotonic()
            self._mine.check()
            self._history.act(before, self._mine)
            await asyncio.sleep(ACT_SECONDS)

    async def _write(self) -> None:
        fenced = None
        while True:
            try:
                if fenced is None:
                    await self._databases.create(DATABASE, PATCHES)
                    fenced = self._mine.fenced(self._databases.database(DATABASE))
                await fenced.run(self._insert, deadline_seconds=1)
                self._history.count("written")
            except errors.DbAccessorError:
                self._history.count("unwritten")
            await asyncio.sleep(WRITE_SECONDS)

    async def _insert(self, tx: Any) -> None:
        token = self._mine.token
        await tx.execute(
            "INSERT INTO act (epoch, count, holder) VALUES (?, ?, ?)", (token.epoch, token.count, self._mine.holder)
        )


class Callers:
    """One caller per key, each performing a sequence of operations on its lease."""

    def __init__(self, manager: Manager, count: int, history: History, enough: Path) -> None:
        self._manager = manager
        self._keys = [Key(NAMESPACE, f"key-{n}", f"key-{n}") for n in range(count)]
        self._history = history
        self._enough = enough

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for key in self._keys:
                group.create_task(self._call(key, random.Random(f"{self._manager.incarnation} {key}")))
        await asyncio.Event().wait()

    async def _call(self, key: Key, rng: random.Random) -> None:
        while not self._enough.exists():
            try:
                if rng.random() < 0.5:
                    async with asyncio.timeout(4 * CALLER_SECONDS):
                        await self._manager.wait_until_free(key)
                    self._history.count("waited")
                await self._hold(await self._manager.claim(key, CALLER_SECONDS), rng)
            except Denied:
                self._history.count("denied")
                await asyncio.sleep(rng.uniform(0, 0.5))
            except TimeoutError:
                self._history.count("waited in vain")
            except errors.DbAccessorError as error:
                self._history.count(type(error).__name__)
                await asyncio.sleep(0.1)

    async def _hold(self, mine: Responsibility, rng: random.Random) -> None:
        """Act under the lease for a while, possibly extend it, and then release it or let it lapse."""
        self._history.count("claimed")
        try:
            for _ in range(rng.randrange(1, 40)):
                before = time.monotonic()
                mine.check()
                self._history.act(before, mine)
                await asyncio.sleep(rng.uniform(0.01, 0.05))
                if rng.random() < 0.05:
                    again = await self._manager.claim(mine.key, rng.choice([CALLER_SECONDS, 2 * CALLER_SECONDS]))
                    if again is not mine:
                        await self._hold(again, rng)
                        return
                    self._history.count("extended")
        except Lost:
            self._history.count("lost")
        await self._manager.revoke(mine.key)
        self._history.count("revoked")


def manager_of(get: Getter) -> Manager:
    manager = get(manifolds.LEASES, Manager)
    with contextlib.suppress(ValueError):  # Already registered, because this manifold was restarted.
        manager.namespaces.add(NAMESPACE)
    return manager


def with_work(table: Manifolds, plan: dict[str, Any], history: History, enough: Path) -> Manifolds:
    """Return the table with the test's manifolds added."""

    def flag(get: Getter) -> Worker:
        manager_of(get)
        return singular(manifolds.LEASES, ACT, plan["seconds"]).start(get)

    def actor(get: Getter) -> Worker:
        mine = get("trial-flag", Singular).responsibility
        assert mine is not None
        return Actor(mine, get("domain-schema", Databases), history)

    def callers(get: Getter) -> Worker:
        return Callers(manager_of(get), plan["keys"], history, enough)

    return {
        **table,
        "trial-flag": Manifold(flag, (manifolds.LEASES,)),
        "trial-actor": is_responsible("trial-flag")(Manifold(actor, ("domain-schema",))),
        "trial-callers": Manifold(callers, (manifolds.LEASES,)),
    }


def main() -> int:
    folder, plan = Path(sys.argv[1]), json.loads(sys.argv[2])
    own = Path(sys.argv[sys.argv.index("--state-dir") + 1]).name
    if own in plan["managers"]:
        history, real = History(folder, own), manifolds.controller_manifolds
        ahead = plan["wall"].get(own, 0.0)
        manager_module.Clock = lambda: Clock(wall=lambda: time.time() + ahead)  # type: ignore[attr-defined,misc,assignment]
        manifolds.controller_manifolds = lambda *given, **named: with_work(
            real(*given, **named), plan, history, folder / "enough"
        )
    return daemon.main(sys.argv[3:])


if __name__ == "__main__":
    raise SystemExit(main())
