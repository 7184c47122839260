"""Measures how quickly thousands of agents reconnect after a fault, and receive a changed address list.

The agents are the real ones, spread over a few processes. `python -m bench.agents FOLDER` is one such process: it runs
an agent for each directory with an agent.conf, and responds to each line of input. For an empty line, it prints how
many agents are connected to each controller. For "writes", it prints how many times they have written a list to their
files. For an address, it prints how many agents know that address.
"""

from __future__ import annotations

import asyncio
import gc
import itertools
import json
import logging
import subprocess
import sys
import time
import uuid
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self

from bench.cluster import ROOT, BenchError
from bench.controllers import Controllers
from controller.api.agent.agent_conf import FILE_NAME
from controller.api.agent.runner import Agent
from dbaccessor.support import transports

_PROCESSES = 4
_MACHINES_PER_REQUEST = 100  # The maximum number of machines that one request may add.
# The first port to which a controller's API moves.
_FIRST_NEW_PORT = 17071
_MOVES = 5
_READY_SECONDS = 300.0
_POLL_SECONDS = 0.25
_KILLS = 3
_SAMPLES = 3
_IDLE_SECONDS = 20.0
# The pause after a mass login or a restart, which lets the controllers finish the resulting work.
_SETTLE_SECONDS = 20.0
_CONCURRENT_STARTS = 5  # In each process.

Note = Callable[[str, float], None]


def measure(note: Note, cluster: Controllers, folder: Path, count: int, models: Sequence[str]) -> None:
    """Measure `count` agents. They are spread evenly over these models."""
    start_time = time.monotonic()
    _enrol(cluster, folder, count, models)
    note("time to add and enrol all machines, s", round(time.monotonic() - start_time, 1))
    with _Fleet(folder, count) as fleet:
        note("first login of all agents, s", fleet.until_connected(0, 1, 2))
        time.sleep(_SETTLE_SECONDS)
        for _ in range(_SAMPLES):
            note("processor time of controllers with idle agents, % of a core", cluster.load(_IDLE_SECONDS))
        killed = _kill_leader(note, cluster, fleet)
        for port in range(_FIRST_NEW_PORT, _FIRST_NEW_PORT + _MOVES):
            # The controller that was killed has the fewest agents. The times include their new logins.
            writes = fleet.writes()
            moved = cluster.move_api(killed, port)
            known_seconds = fleet.until_known(moved)
            note("all agents have a changed list of addresses, s", known_seconds)
            note("all agents have written the changed list, s", round(known_seconds + fleet.until_written(writes), 2))
    for _ in range(_KILLS - 1):
        with _Fleet(folder, count) as fleet:  # New processes spread evenly over all three controllers again.
            fleet.until_connected(0, 1, 2)
            _kill_leader(note, cluster, fleet)


def _kill_leader(note: Note, cluster: Controllers, fleet: _Fleet) -> int:
    """Kill the leader, and restart it once its agents and leases have moved. Return its number."""
    killed, leases = cluster.leader(), cluster.held(0, 1, 2)
    healthy = [n for n in range(3) if n != killed]
    lost_before = cluster.lost(*healthy)
    cluster.kill(killed)
    note("all agents connected again after kill -9 of a controller, s", fleet.until_connected(*healthy))
    cluster.until("all leases are taken over", lambda: cluster.held(*healthy) >= leases)
    note("leases lost by healthy controllers while the agents connect again", cluster.lost(*healthy) - lost_before)
    cluster.start(killed)
    cluster.settle(killed)
    time.sleep(_SETTLE_SECONDS)
    return killed


def _enrol(cluster: Controllers, folder: Path, count: int, models: Sequence[str]) -> None:
    """Add machines, and write each one's agent.conf to its own directory."""
    machines: list[dict[str, object]] = []
    for position, model in enumerate(models):
        uuids = [str(uuid.uuid4()) for _ in range(position, count, len(models))]
        for batch in itertools.batched(uuids, _MACHINES_PER_REQUEST):
            request = {"uuids": batch, "manual": True, "model": model}
            added = cluster.request(0, "POST", "/machines/add", request)
            machines += [{"model": model, "number": machine["number"]} for machine in added["machines"]]

    def enrol(index: int) -> None:
        agent_dir = folder / str(index % _PROCESSES) / str(index)
        agent_dir.mkdir(parents=True)
        (agent_dir / FILE_NAME).touch(mode=0o600)
        response = cluster.request(index % 3, "POST", "/machines/enrol", machines[index])
        (agent_dir / FILE_NAME).write_text(response["agent-conf"])

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(enrol, range(count)))


class _Fleet:
    """A context manager that runs the agents' processes, and kills them on exit."""

    def __init__(self, folder: Path, count: int) -> None:
        self._folder = folder
        self._count = count
        self._processes: list[subprocess.Popen[str]] = []

    def __enter__(self) -> Self:
        for number in range(_PROCESSES):
            command = [sys.executable, "-m", "bench.agents", str(self._folder / str(number))]
            pipe = subprocess.PIPE
            self._processes.append(subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, cwd=ROOT))
        return self

    def __exit__(self, *_: object) -> None:
        for child in self._processes:
            child.kill()
            child.communicate()

    def until_connected(self, *controllers: int) -> float:
        """Wait until every agent is connected to one of these controllers, and return the elapsed seconds."""
        return self._until(
            "all agents are connected", "", lambda connected: sum(connected.get(str(n), 0) for n in controllers)
        )

    def until_known(self, address: str) -> float:
        """Wait until every agent's list contains this address, and return the elapsed seconds."""
        return self._until(f"all agents know {address}", address, int)

    def writes(self) -> int:
        return sum(self._ask("writes"))

    def until_written(self, before: int) -> float:
        """Wait until every agent has written one more list since `writes()` returned `before`. Return the seconds."""
        return self._until("all agents have written the list", "writes", int, before)

    def _until(self, what: str, query: str, count_of: Callable[[Any], int], before: int = 0) -> float:
        start_time = time.monotonic()
        while (reached := sum(count_of(answer) for answer in self._ask(query)) - before) < self._count:
            if time.monotonic() - start_time > _READY_SECONDS:
                raise BenchError(
                    f"reached only {reached} of {self._count} after waiting {_READY_SECONDS:g} s until {what}"
                )
            time.sleep(_POLL_SECONDS)
        return round(time.monotonic() - start_time, 2)

    def _ask(self, query: str) -> list[Any]:
        for child in self._processes:
            assert child.stdin is not None
            print(query, file=child.stdin, flush=True)
        return [json.loads(child.stdout.readline()) for child in self._processes if child.stdout is not None]


async def _run(folder: Path) -> None:
    agents = [Agent(path) for path in folder.glob(f"*/{FILE_NAME}")]
    async with asyncio.TaskGroup() as group:
        semaphore = asyncio.Semaphore(_CONCURRENT_STARTS)
        for agent in agents:
            group.create_task(_start(agent, semaphore, group))
        unaware: dict[str, list[Agent]] = {}
        queries = asyncio.StreamReader()
        await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(queries), sys.stdin)
        while line := await queries.readline():
            if line == b"writes\n":
                print(sum(agent.updater.report()["writes"] for agent in agents), flush=True)
            elif address := line.decode().strip():
                # Skip agents that already know the address, to leave the CPU to the agents.
                unaware[address] = [agent for agent in unaware.get(address, agents) if not _knows(agent, address)]
                print(len(agents) - len(unaware[address]), flush=True)
            else:
                callers = [agent.caller.report() for agent in agents]
                connected = Counter(caller["controller-id"] for caller in callers if caller["connected"])
                print(json.dumps(connected), flush=True)


def _knows(agent: Agent, address: str) -> bool:
    return any(address in group for group in agent.updater.report()["servers"])


async def _start(agent: Agent, semaphore: asyncio.Semaphore, group: asyncio.TaskGroup) -> None:
    """Start an agent, limiting concurrency, because each one writes a new password to the database at first login."""
    async with semaphore:
        group.create_task(agent.caller.run())
        group.create_task(agent.updater.run())
        await agent.caller.connected()


if __name__ == "__main__":
    logging.disable(logging.WARNING)  # After a kill, every agent would log that its connection broke.
    # Hundreds of agents share this process. Each full collection would delay all of them, and each has a TLS buffer.
    gc.set_threshold(100_000)
    transports.keep_tls_buffers_small()
    asyncio.run(_run(Path(sys.argv[1])))
