"""Real Dqlite nodes for tests, either in this process or in separate processes that can be killed.

`python -m clusters.dqlite_nodes JSON` runs a single node, which dies with its parent.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import os
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any

from dbaccessor import errors
from dbaccessor.dqlite import engine_guards, node, quorum
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.connection import Connection, Member, Role
from dbaccessor.dqlite.raft import disk_log, new_log
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.network.raft_terms import LocalTerms
from injection import freezing
from system import preloaded

LATENCY_MS = 10
# Ten times what any operation here needs on an idle machine. Only a failing test waits this long.
DEADLINE_SECONDS = 30.0

_NUMBERS = itertools.count(1)


async def until[T](ask: Callable[[], Awaitable[T]], what: str, seconds: float = DEADLINE_SECONDS) -> T:
    """Return the first truthy result of `ask`, ignoring errors. Raises AssertionError at the deadline."""
    deadline = time.monotonic() + seconds
    last: object = None
    while time.monotonic() < deadline:
        try:
            answer = await ask()
        except (errors.DbAccessorError, OSError) as error:
            last = error
        else:
            if answer:
                return answer
            last = answer
        await asyncio.sleep(0.01)
    raise AssertionError(f"{what} did not come about within {seconds:g} s; last seen: {last!r}")


async def add(connection: Connection, dqlite_id: int, name: str) -> None:
    """Send the request directly, without waiting for `ChangeGate`. `assign` and `remove` do the same."""
    await connection.ask(wire.Request(wire.RequestType.ADD, (dqlite_id, name)), wire.Empty, None, changes=True)


async def assign(connection: Connection, dqlite_id: int, role: Role, *, deadline_seconds: float | None = None) -> None:
    request = wire.Request(wire.RequestType.ASSIGN, (dqlite_id, int(role)))
    await connection.ask(request, wire.Empty, deadline_seconds, changes=True)


async def remove(connection: Connection, dqlite_id: int) -> None:
    await connection.ask(wire.Request(wire.RequestType.REMOVE, (dqlite_id,)), wire.Empty, None, changes=True)


class Cluster:
    """The node queries that both kinds of cluster share. `addresses` maps a node's name to its listening address."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ids: dict[int, int] = {}
        self.silent_nodes: set[str] = set()
        self.report_lag_seconds = 0
        self.stalled_seconds = 0
        self.running: set[int] = set()

    def name(self, index: int) -> str:
        return f"controller-{index}-{self.ids[index]}"

    def index_of(self, name: str) -> int:
        return int(name.split("-")[1])

    def directory(self, index: int) -> Path:
        return self.folder / f"node-{index}"

    async def streams(self, index: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        raise NotImplementedError

    @contextlib.asynccontextmanager
    async def connect(self, index: int, seconds: float = 5) -> AsyncIterator[Connection]:
        reader, writer = await self.streams(index)
        async with Connection(reader, writer, deadline_seconds=seconds) as connection:
            yield connection

    async def leader(self) -> int | None:
        """Return the index of the node that reports itself as the leader."""
        for index in sorted(self.running):
            with contextlib.suppress(errors.DbAccessorError, OSError):
                async with self.connect(index, 1) as connection:
                    found = await connection.leader()
                    if found and found[0] == self.ids[index]:
                        return index
        return None

    async def wait_for_leader(self, other_than: int | None = None) -> int:
        async def ask() -> int | None:
            found = await self.leader()
            return None if found is None or found == other_than else found + 1

        return await until(ask, "a leader") - 1

    async def members(self) -> tuple[Member, ...]:
        async with self.connect(await self.wait_for_leader()) as connection:
            return await connection.cluster()

    async def roles(self) -> list[Role]:
        return sorted(member.role for member in await self.members())

    async def wait_for_roles(self, voters: int, standbys: int, spares: int = 0) -> None:
        want = [Role.VOTER] * voters + [Role.STANDBY] * standbys + [Role.SPARE] * spares

        async def ask() -> bool:
            return await self.roles() == want

        await until(ask, f"{voters} voters, {standbys} stand-bys and {spares} spares")

    async def wait_for_equal_logs(self) -> None:
        """Wait until every running node has every entry.

        A new voter cannot vote until it has received its promotion.
        """

        async def ask() -> bool:
            return len({disk_log.last_entry_on_disk(self.directory(index)) for index in self.running}) == 1

        await until(ask, "equal logs")

    async def join(self, index: int) -> None:
        """Add a running node to the cluster, and give it the highest available role."""

        async def ask() -> bool:
            async with self.connect(await self.wait_for_leader()) as connection:
                try:
                    await add(connection, self.ids[index], self.name(index))
                except errors.Refused as error:
                    return "already in use" in str(error)
                return True

        await until(ask, f"{self.name(index)} being added")

        async def promote() -> bool:
            async with self.connect(await self.wait_for_leader()) as connection:
                members = await connection.cluster()
                want = quorum.targets(len(members))
                role = Role.SPARE if want.spares else Role.STANDBY if want.standbys else Role.VOTER
                if Member(self.ids[index], self.name(index), role) not in members:
                    await assign(connection, self.ids[index], role)
                return True

        await until(promote, f"{self.name(index)} getting its role")

    async def to_leader(self, *, deadline: float) -> Connection:
        """Return a new connection to the leader. This implements Database's connector interface."""
        while asyncio.get_running_loop().time() < deadline:
            index = await self.leader()
            if index is not None:
                with contextlib.suppress(OSError):
                    return await self.to_member(self.name(index), deadline=deadline)
            await asyncio.sleep(0.005)
        raise errors.NotReady("no node of the test's cluster leads")

    extra_to_leader = to_leader

    def hang_up(self) -> None:
        pass

    async def leader_name(self, *, deadline: float) -> str:
        index = await self.leader()
        return "" if index is None else self.name(index)

    @property
    def identity(self) -> object:
        return None

    @property
    def own_name(self) -> str:
        return ""

    async def to_member(self, name: str, *, deadline: float) -> Connection:
        streams = await self.streams(self.index_of(name))
        return Connection(*streams, deadline_seconds=5, name=name)

    async def to_terms(self, name: str, *, deadline: float) -> LocalTerms:
        raise errors.NotReady("nobody listens in front of these nodes")


class InProcess(Cluster):
    """Nodes in this process, on abstract sockets. Connections to the names in `cut` fail."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self._prefix = f"test-{os.getpid()}-{next(_NUMBERS)}"
        self.nodes: dict[int, node.Node] = {}
        self.cut: set[str] = set()
        self.dialled: list[str] = []

    def socket_name(self, index: int) -> str:
        return f"{self._prefix}-{self.ids[index]}"

    def dial(self, name: str) -> int:
        self.dialled.append(name)
        if name in self.cut:
            raise ConnectionRefusedError(f"{name} is cut off")
        stream = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            stream.connect("\0" + self.socket_name(self.index_of(name)))
        except OSError:
            stream.close()
            raise
        return stream.detach()

    def make(self, index: int, **options: Any) -> node.Node:
        """Define a node without starting it. It gets a new id unless it already has one."""
        self.ids.setdefault(index, node.new_id())
        self.directory(index).mkdir(exist_ok=True)
        return node.Node(
            self.ids[index],
            self.name(index),
            self.directory(index),
            **{
                "bind_address": "@" + self.socket_name(index),
                "connect": self.dial,
                "latency_ms": LATENCY_MS,
                **options,
            },
        )

    def start(self, index: int, **options: Any) -> node.Node:
        self.nodes[index] = self.make(index, **options)
        self.nodes[index].start()
        self.running.add(index)
        return self.nodes[index]

    def found(self, index: int = 0, **options: Any) -> node.Node:
        """Bootstrap a cluster of one and start it."""
        self.ids.setdefault(index, node.new_id())
        self.directory(index).mkdir(exist_ok=True)
        new_log.write(self.directory(index), self.ids[index], self.name(index))
        return self.start(index, **options)

    async def grow(self, count: int, **options: Any) -> None:
        """Bootstrap a cluster and grow it to this many nodes."""
        await asyncio.to_thread(self.found, 0, **options)
        for index in range(1, count):
            await asyncio.to_thread(self.start, index, **options)
            await self.join(index)

    def stop(self, index: int) -> None:
        self.running.discard(index)
        self.nodes[index].stop()

    async def streams(self, index: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_unix_connection("\0" + self.socket_name(index))

    def close(self) -> None:
        for index in sorted(self.nodes, reverse=True):
            self.stop(index)


class Processes(Cluster):
    """Nodes in separate processes on loopback ports, which can be killed, frozen and thawed.

    A change to `latency_ms`, `split_bytes` or `environment` applies to nodes that are started afterwards.
    """

    def __init__(self, folder: Path, count: int, *, guarded: bool = True) -> None:
        super().__init__(folder)
        self.guarded = guarded
        self.ids = {index: node.new_id() for index in range(count)}
        self.ports = dict(enumerate(_free_ports(count)))
        self.children: dict[int, preloaded.Process] = {}
        self.latency_ms = LATENCY_MS
        self.split_bytes = size_limits.SPLIT_BYTES
        self.environment: dict[str, str] = {}

    def from_outside(self) -> Processes:
        """Return a second handle to the same nodes, for a client that neither starts nor kills them."""
        return Processes.elsewhere(self.ids, self.ports)

    @classmethod
    def elsewhere(cls, ids: Mapping[int, int], ports: Mapping[int, int]) -> Processes:
        """Return a handle to nodes that another process started."""
        nodes = cls(Path("/nonexistent"), 0)
        nodes.ids, nodes.ports, nodes.running = dict(ids), dict(ports), set(ids)
        return nodes

    def start(self, index: int) -> None:
        self.directory(index).mkdir(exist_ok=True)
        described = {
            "id": self.ids[index],
            "name": self.name(index),
            "directory": str(self.directory(index)),
            "ports": {self.name(i): self.ports[i] for i in self.ids},
            "latency_ms": self.latency_ms,
            "split_bytes": self.split_bytes,
            "guarded": self.guarded,
        }
        words = [json.dumps(described)]
        environment = preloaded.environment(**self.environment)
        if "LD_PRELOAD" in environment:
            line = [sys.executable, "-m", __name__, *words]
            pipe = subprocess.PIPE
            self.children[index] = subprocess.Popen(line, env=environment, stdin=pipe, stdout=pipe, text=True)
        else:
            self.children[index] = preloaded.converse(__name__, words, environment)
        assert self._answer(index) == "ready"
        self.running.add(index)

    async def grow(self) -> None:
        """Bootstrap a cluster and join all nodes to it."""
        self.directory(0).mkdir(exist_ok=True)
        new_log.write(self.directory(0), self.ids[0], self.name(0))
        self.start(0)
        for index in range(1, len(self.ids)):
            self.start(index)
            await self.join(index)

    def stop(self, index: int) -> str:
        """Stop the node cleanly. Return its process's last line of output, "stopped"."""
        stdin = self.children[index].stdin
        assert stdin is not None
        stdin.write("stop\n")
        stdin.flush()
        return self._answer(index)

    def _answer(self, index: int) -> str:
        stdout = self.children[index].stdout
        assert stdout is not None
        readable, _, _ = select.select([stdout], [], [], DEADLINE_SECONDS)
        assert readable, f"node {index} does not answer"
        return stdout.readline().strip()

    def signal(self, index: int, number: signal.Signals) -> None:
        self.children[index].send_signal(number)

    def freeze(self, index: int) -> None:
        """Send SIGSTOP and wait until every thread has stopped, so that the node can no longer acknowledge anything."""
        freezing.freeze(self.children[index])

    def thaw(self, index: int) -> None:
        self.signal(index, signal.SIGCONT)

    def kill(self, index: int) -> None:
        """Send SIGKILL and wait for the process to exit."""
        self.running.discard(index)
        child = self.children.pop(index)
        child.kill()
        child.wait(DEADLINE_SECONDS)
        for pipe in (child.stdin, child.stdout):
            if pipe is not None:
                with contextlib.suppress(OSError):
                    pipe.close()

    async def streams(self, index: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection("127.0.0.1", self.ports[index])

    def close(self) -> None:
        for index in list(self.children):
            self.kill(index)


def _free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(count)]
        for stream in sockets:
            stream.bind(("127.0.0.1", 0))
        return [stream.getsockname()[1] for stream in sockets]


def _run_child(described: dict[str, Any]) -> None:
    ports = described["ports"]
    if not described["guarded"]:
        engine_guards.EngineGuards.attach = lambda *_: None

    def dial(name: str) -> int:
        stream = socket.create_connection(("127.0.0.1", ports[name]), timeout=1)
        stream.settimeout(None)
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return stream.detach()

    child = node.Node(
        described["id"],
        described["name"],
        Path(described["directory"]),
        bind_address=f"127.0.0.1:{ports[described['name']]}",
        connect=dial,
        latency_ms=described["latency_ms"],
    )
    child.start()
    child.set_split_bytes(described["split_bytes"])
    print("ready", flush=True)
    if sys.stdin.readline():
        child.stop()
        print("stopped", flush=True)
        return
    # The parent has exited, so there is no need for a clean shutdown.
    os._exit(0)


if __name__ == "__main__":
    _run_child(json.loads(sys.argv[1]))
