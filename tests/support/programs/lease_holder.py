"""Processes that hold leases on a real Dqlite cluster, separate from its nodes. Tests can kill, pause and stop them.

`lease_holder.py JSON` runs one such process, with the real lease manager, flag and engine. Its worker acts every few
milliseconds while it is responsible. Each act appends the time just before the responsibility check to a file, and
inserts a row through the fence.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import itertools
import json
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from clusters.bystander import Bystander
from clusters.dqlite_nodes import DEADLINE_SECONDS, LATENCY_MS, Processes
from controller.engine import Engine, Getter, Manifold, Worker
from controller.leases import Key, Manager, Responsibility, Singular, Token, is_responsible, singular
from controller.leases import store as lease_store
from controller.leases import timing as timings
from controller.leases.clock import Clock
from controller.leases.store import LeaseStore
from dbaccessor import errors
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.state.identity import Epoch
from injection import freezing
from injection.lossy_proxy import LossyProxy
from system import preloaded

KEY = Key("singular-controller", "m", "m")
MODEL = "model-m"
ACT_SECONDS = 0.01
# The signals that make a running holder's wall clock jump, and by how much.
JUMPS = {signal.SIGUSR1: 3600.0, signal.SIGUSR2: -3600.0}


@dataclasses.dataclass(frozen=True)
class Act:
    """One act. `at` is from the machine-wide monotonic clock, and is taken before the responsibility check."""

    at: float
    holder: str
    token: Token


class Holders:
    """Numbered holder processes on the cluster of `nodes`. A context manager that stops whatever it started."""

    def __init__(self, nodes: Processes, seconds: float) -> None:
        self.nodes = nodes
        self.seconds = seconds
        self.children: dict[int, preloaded.Process] = {}
        self.bystander = Bystander(nodes.from_outside(), KEY)
        self._proxies: dict[int, LossyProxy] = {}
        self._stack = contextlib.ExitStack()
        self._file = nodes.folder / "acts"
        self._file.touch()

    def __enter__(self) -> Holders:
        return self

    def __exit__(self, *_: object) -> None:
        for child in self.children.values():
            child.send_signal(signal.SIGCONT)
            child.kill()
            child.wait(DEADLINE_SECONDS)
        self._stack.close()

    def proxy(self, n: int) -> LossyProxy:
        """Return the proxy between this holder and the cluster's nodes."""
        if n not in self._proxies:
            self._proxies[n] = self._stack.enter_context(LossyProxy(self.nodes.ports))
        return self._proxies[n]

    def start(self, *numbers: int, wall_offset: float = 0.0, more_leases: int = 0) -> None:
        """Start holders. Each also claims `more_leases` private leases."""
        for n in numbers:
            described = {
                "ids": self.nodes.ids,
                "ports": self.proxy(n).ports,
                "holder": str(n),
                "seconds": self.seconds,
                "acts": str(self._file),
                "wall-offset": wall_offset,
                "more-leases": more_leases,
            }
            with (self.nodes.folder / f"holder-{n}.log").open("ab") as log:
                words, files = [json.dumps(described)], (0, 1, log.fileno())
                self.children[n] = preloaded.start("programs.lease_holder", words, preloaded.environment(), files)

    def kill(self, n: int) -> None:
        self.children[n].kill()
        self.children[n].wait(DEADLINE_SECONDS)

    def freeze(self, n: int) -> None:
        """Send SIGSTOP and wait until every thread has stopped."""
        freezing.freeze(self.children[n])

    def thaw(self, n: int) -> None:
        self.children[n].send_signal(signal.SIGCONT)

    def move_wall(self, n: int, jump: signal.Signals) -> None:
        """Make a running holder's wall clock jump by one of JUMPS, and wait until it has."""
        file = self.nodes.folder / f"acts.wall-{n}"
        self.wait(lambda _: file.exists(), f"{n} lets its wall clock be moved")
        before = file.stat().st_size
        self.children[n].send_signal(jump)
        self.wait(lambda _: file.stat().st_size > before, f"the wall clock of {n} has moved")

    def terminate(self, n: int) -> int:
        """Send SIGTERM and return the exit status."""
        self.children[n].terminate()
        return self.children[n].wait(DEADLINE_SECONDS)

    def acts(self) -> list[Act]:
        """Return all acts so far, in chronological order."""
        found = []
        for line in self._file.read_text().splitlines():
            at, holder, epoch, count = line.split()
            found.append(Act(float(at), holder, Token(int(epoch), int(count))))
        return sorted(found, key=lambda act: act.at)

    def wait(self, fact: Callable[[list[Act]], Any], what: str, seconds: float = DEADLINE_SECONDS) -> Any:
        """Poll the acts until the condition returns a truthy value, and return that value."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            if found := fact(self.acts()):
                return found
            time.sleep(0.02)
        raise AssertionError(f"not within {seconds:g} s: {what}; the last act is {self.acts()[-1:]}; {self.logs()}")

    def wait_for_other(self, than: str | None, after: float, seconds: float = DEADLINE_SECONDS) -> Act:
        """Return the first act by another holder after the given time."""

        def other(acts: list[Act]) -> Act | None:
            return next((act for act in acts if act.at > after and act.holder != than), None)

        found = self.wait(other, f"somebody else than {than} acts", seconds)
        assert isinstance(found, Act)
        return found

    def report(self, n: int) -> dict[str, Any]:
        """Return the latest report from this holder's manager."""
        found: dict[str, Any] = json.loads((self.nodes.folder / f"acts.{n}").read_text())
        return found

    def logs(self) -> str:
        return "\n".join(path.read_text()[-2000:] for path in sorted(self.nodes.folder.glob("holder-*.log")))


def judge(acts: list[Act]) -> None:
    """Assert that at most one holder acted at any time: tokens increase, and each token has one holder."""
    for before, after in itertools.pairwise(acts):
        assert before.token <= after.token, f"{after} after {before}"
        assert before.token != after.token or before.holder == after.holder, f"{after} shares its token with {before}"


class _ExtraLeases:
    """Claims this holder's private leases, and periodically writes the manager's report to a file."""

    def __init__(self, manager: Manager, described: dict[str, Any]) -> None:
        self._manager = manager
        self._file = Path(f"{described['acts']}.{described['holder']}")
        names = [f"{described['holder']}-{n}" for n in range(described["more-leases"])]
        self._keys = [Key(KEY.namespace, name, name) for name in names]
        self._seconds = float(described["seconds"])

    async def run(self) -> None:
        await asyncio.gather(*(self._manager.claim(key, self._seconds) for key in self._keys))
        while True:
            report = {**self._manager.report(), "leases": None}
            held = sum(self._manager.held(key) is not None for key in self._keys)
            temporary = self._file.with_name(f"{self._file.name}.new")
            temporary.write_text(json.dumps({**report, "more-held": held}))
            temporary.rename(self._file)
            await asyncio.sleep(0.5)


class _Actor:
    def __init__(self, responsibility: Responsibility, database: Database, file: Path) -> None:
        self._responsibility = responsibility
        self._fenced = responsibility.fenced(database)
        self._file = file

    async def run(self) -> None:
        mine = self._responsibility
        with self._file.open("a") as file:
            while True:
                before = time.monotonic()
                mine.check()
                file.write(f"{before} {mine.holder} {mine.token.epoch} {mine.token.count}\n")
                file.flush()
                try:
                    await self._fenced.run(self._act, deadline_seconds=1)
                except errors.DbAccessorError as error:
                    print(f"an act was not written: {error!r}", file=sys.stderr)
                await asyncio.sleep(ACT_SECONDS)

    async def _act(self, tx: Transaction) -> None:
        mine = self._responsibility
        await tx.execute("INSERT INTO act (epoch, count, holder) VALUES (?, ?, ?)", (*_pair(mine.token), mine.holder))


def _pair(token: Token) -> tuple[int, int]:
    return token.epoch, token.count


async def create(nodes: Processes) -> None:
    """Create the tables that the holders use."""
    leases, model = Database(nodes, lease_store.DATABASE), Database(nodes, MODEL)

    async def make_leases(tx: Transaction) -> None:
        for patch in lease_store.patches():
            for statement in patch.statements:
                await tx.execute(statement)

    async def make_model(tx: Transaction) -> None:
        await tx.execute(
            "CREATE TABLE act (id INTEGER PRIMARY KEY AUTOINCREMENT, epoch INTEGER NOT NULL, count INTEGER NOT NULL,"
            " holder TEXT NOT NULL)"
        )

    await leases.run(make_leases, deadline_seconds=30)
    await model.run(make_model, deadline_seconds=30)
    leases.close()
    model.close()


async def written(nodes: Processes) -> list[Act]:
    """Return the fenced writes in commit order. `at` is the position in that order."""
    database = Database(nodes, MODEL)
    rows = (await database.read("SELECT id, epoch, count, holder FROM act ORDER BY id", deadline_seconds=30)).rows
    database.close()
    return [Act(float(str(i)), str(h), Token(int(e), int(c))) for i, e, c, h in rows]


def play(three: Processes, count: int, story: Callable[[Holders], None], seconds: float) -> None:
    """Bootstrap the cluster, start the holders, run the scenario once one of them acts, and check all acts."""

    async def found() -> None:
        await three.grow()
        await three.wait_for_roles(3, 0)
        await create(three)

    asyncio.run(found())
    with Holders(three, seconds) as holders, holders.bystander:
        holders.start(*range(count))
        holders.wait_for_other(None, 0)
        story(holders)
        judge(holders.acts())
    judge(asyncio.run(written(three)))


def _make_wall_movable(file: Path) -> None:
    """Make each of JUMPS shift `time.time` for the whole process, and record the new time in the file."""
    true, offset = time.time, 0.0
    time.time = lambda: true() + offset

    def move(jump: float) -> None:
        nonlocal offset
        offset += jump
        with file.open("a") as noted:
            noted.write(f"{time.time() - true():.0f}\n")

    for number, jump in JUMPS.items():
        asyncio.get_running_loop().add_signal_handler(number, move, jump)
    file.touch()


async def _live(described: dict[str, Any]) -> None:
    numbered = ({int(index): number for index, number in described[what].items()} for what in ("ids", "ports"))
    nodes = Processes.elsewhere(*numbered)
    _make_wall_movable(Path(f"{described['acts']}.wall-{described['holder']}"))
    leases, model = Database(nodes, lease_store.DATABASE), Database(nodes, MODEL)
    store = LeaseStore(leases)
    seconds = float(described["seconds"])
    clock = Clock(wall=lambda: time.time() + described["wall-offset"])

    def manage(_: Getter) -> Worker:
        return Manager(
            store, described["holder"], lambda: Epoch(0, ""), timing=timings.for_latency(LATENCY_MS), clock=clock
        )

    def act(get: Getter) -> Worker:
        found = get("is-responsible", Singular).responsibility
        assert found is not None
        return _Actor(found, model, Path(described["acts"]))

    engine = Engine(
        {
            "lease-manager": Manifold(manage),
            "is-responsible": singular("lease-manager", KEY, seconds),
            "actor": is_responsible()(Manifold(act)),
            "more": Manifold(
                lambda get: _ExtraLeases(get("lease-manager", Manager), described), inputs=("lease-manager",)
            ),
        }
    )
    running = asyncio.create_task(engine.run())
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, running.cancel)
    await asyncio.wait([running])
    leases.close()
    model.close()


if __name__ == "__main__":
    import logging

    logging.basicConfig(level="INFO", format="%(relativeCreated)d %(levelname)s %(name)s: %(message)s")
    asyncio.run(_live(json.loads(sys.argv[1])))
