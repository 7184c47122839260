"""Overlapping faults that must not stop a majority: `python -m fault_run.progress FOLDER MEMBERS SEED SECONDS`.

Run it in new network and mount namespaces. Faults start and end independently, so one member can return after another
has failed. After each step, a write must succeed within `_TIMEOUT_SECONDS` if a majority is healthy and connected. At
the end, the clients' history is checked as in every fault run, and compared with the members' reported health.

An optional last argument is the `lib` directory of a release, which member 0 then runs.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
import resource
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from clusters import offline
from clusters.cut_cluster import CutCluster
from clusters.rows import retry_transaction
from controller.unit import unix_http
from dbaccessor import errors
from dbaccessor.modes import Mode
from fault_run import client, health_watch, verdict
from fault_run.clients import OPS, WITH_DBAPI, Clients
from fault_run.power_loss import Disks
from injection import faulty_disk

_TIMEOUT_SECONDS = 15
_DISK_BYTES = 2 << 30
# How long a state lasts: shorter than an election, long enough to replace a voter, or to find one that lags.
_DWELL_SECONDS = (0.2, 0.5, 1, 1, 2, 5, 5, 12)
_MEMBER_FAULTS = ("killed", "stopped", "paused", "disk fails", "disk hangs", "small packets only")
# A leader with one of these faults may stay the leader, so they can stall the whole cluster.
_SLOW_FAULTS = ("slow link", "packet loss", "slow disk")
# Long enough for `health_verdict` to notice a stall that is not reported.
_SLOW_DWELL_SECONDS = 28
_LARGE_WRITE = """CREATE TABLE IF NOT EXISTS large (id INTEGER PRIMARY KEY, content BLOB);
REPLACE INTO large VALUES (0, randomblob(12 << 20))"""
_LINK_FAULTS = ("link cut", "link cut one way", "link delayed")


class Fault(NamedTuple):
    """One fault. `members` is either a single member, or the sender and receiver of a link."""

    name: str
    members: tuple[int, ...]


def sound_majorities(count, faults):
    """Return the largest sets of members in which no member and no link has a fault, if they are a majority."""
    for size in range(count, count // 2, -1):
        groups = map(set, itertools.combinations(range(count), size))
        if found := [group for group in groups if not any(set(fault.members) <= group for fault in faults)]:
            return found
    return []


class Stage:
    def __init__(self, cluster, folder, count):
        self._cluster, self._folder, self._count = cluster, folder, count
        self._tables = itertools.count()
        library = faulty_disk.compile_library(folder)
        self._disks = [faulty_disk.FaultyDisk(library, folder / str(n)) for n in range(count)]
        cluster.variables = {n: dict(disk.environment) for n, disk in enumerate(self._disks)}

    def inflict(self, fault):
        """Return a context manager during which the fault is active."""
        n, source = fault.members[-1], self._cluster.address(fault.members[0])
        members = ", ".join(map(self._cluster.address, range(self._count)))
        match fault.name:
            case "killed" | "stopped":
                return self._down(n, planned=fault.name == "stopped")
            case "paused":
                return self._paused(n)
            case "disk fails":
                return self._failing_disk(n)
            case "disk hangs":
                return self._hanging_disk(n)
            case "slow disk":
                return self._slow_disk(n)
            case "slow link":
                return self._slow_link(n)
            case "packet loss":
                return self._dropping(
                    n, "input priority 0; numgen random mod 10 == 0", "output priority 0; numgen random mod 10 == 0"
                )
            case "small packets only":
                return self._dropping(n, f"input priority 0; ip saddr {{ {members} }} ip length > 1400")
            case "link cut one way":
                return self._dropping(n, f"input priority 0; ip saddr {source}")
            case "link cut":
                return self._dropping(
                    n, f"input priority 0; ip saddr {source}", f"output priority 0; ip daddr {source}"
                )
            case "link delayed":
                # TCP retransmits after 0.2 s and then doubles the delay, so data arrives late but in order.
                return self._dropping(n, f"input priority 0; ip saddr {source} numgen random mod 4 == 0")
        raise ValueError(fault.name)

    def hand_over(self, n):
        """Ask member `n` to transfer leadership. Do not wait, so that the next fault can hit the transfer."""

        def ask():
            with contextlib.suppress(unix_http.NoSocket, unix_http.SocketTimeout, ValueError):
                self._cluster.request(n, "POST", "/switchover")

        threading.Thread(target=ask, daemon=True).start()

    def write_large_entry(self):
        """Start a large transaction. It continues to be replicated after this client has given up."""

        async def write():
            with contextlib.closing(offline.database(self._cluster, range(self._count), "large")) as database:
                await database.executescript(_LARGE_WRITE, deadline_seconds=3)

        with contextlib.suppress(errors.DbAccessorError):
            asyncio.run(write())

    @contextlib.contextmanager
    def _slow_link(self, n):
        self._cluster.limit_uplink(n, 5)
        yield
        self._cluster.limit_uplink(n, None)

    @contextlib.contextmanager
    def _slow_disk(self, n):
        self._disks[n].begin(faulty_disk.Fault("submit */open-*", delay_ms=25_000))
        yield
        self._disks[n].repair()

    @contextlib.contextmanager
    def _down(self, n, *, planned):
        if planned and self._cluster.alive(n):
            self._cluster.terminate(n)
        self._cluster.kill(n)
        yield
        self._cluster.start(n)

    @contextlib.contextmanager
    def _paused(self, n):
        self._cluster.signal(n, signal.SIGSTOP)
        yield
        self._cluster.signal(n, signal.SIGCONT)

    @contextlib.contextmanager
    def _failing_disk(self, n):
        with contextlib.suppress(ProcessLookupError):
            resource.prlimit(self._cluster.pid(n), resource.RLIMIT_FSIZE, (0, resource.RLIM_INFINITY))
        yield
        self._cluster.kill(n)  # The status tells the operator to restart it after the repair.
        self._cluster.start(n)

    @contextlib.contextmanager
    def _hanging_disk(self, n):
        # The keeper thaws the disk when its stdin is closed, even if this process is killed.
        script = 'fsfreeze --freeze "$0" && echo frozen && cat; fsfreeze --unfreeze "$0"'
        words = ["sh", "-c", script, self._folder / str(n)]
        with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as keeper:
            assert keeper.stdout.readline() == b"frozen\n"
            yield

    @contextlib.contextmanager
    def _dropping(self, n, *matches):
        table, nft = f"fault{next(self._tables)}", [*self._cluster.enter(n), "nft"]
        chains = "".join(f"chain c{i} {{ type filter hook {match} drop; }}\n" for i, match in enumerate(matches))
        subprocess.run([*nft, "-f", "-"], input=f"table ip {table} {{\n{chains}}}\n", text=True, check=True)
        yield
        subprocess.run([*nft, "delete", "table", "ip", table], check=True)


def seconds_to_write(cluster, count):
    """Return how long it took until a write succeeded, or None if none did in time."""

    async def write(tx):
        await tx.execute("CREATE TABLE IF NOT EXISTS beat (id INTEGER PRIMARY KEY, at REAL)")
        await tx.execute("REPLACE INTO beat VALUES (0, ?)", (time.time(),))

    async def attempts():
        with contextlib.closing(offline.database(cluster, range(count), "progress")) as database:
            while time.monotonic() - began < _TIMEOUT_SECONDS:
                with contextlib.suppress(errors.DbAccessorError):
                    await retry_transaction(database, write, seconds=3)
                    return time.monotonic() - began
        return None

    began = time.monotonic()
    return asyncio.run(attempts())


def lacks_voters(cluster, majority):
    """Return whether some member of `majority` has a voter list with too few voters in `majority`.

    This can only happen with five members.
    """
    known = ({n for n, role in cluster.roles(member).items() if role == "voter"} for member in majority)
    return any(voters and 2 * len(voters & majority) <= len(voters) for voters in known)


def has_slow_leader(cluster, members, faults):
    """Return whether any of these members follows a leader that has one of the `_SLOW_FAULTS`."""
    return any(Fault(name, (leader,)) in faults for leader in map(cluster.leader, members) for name in _SLOW_FAULTS)


def choose_fault(rng, count, active, leader):
    """Return a fault that is not active. A member has one fault of its own at a time."""
    free = [n for n in range(count) if all(fault.members != (n,) for fault in active)]
    victim = leader if leader in free and rng.random() < 0.5 else rng.choice(free)
    # Any other fault already degrades the health, which would hide an unreported stall.
    if rng.random() < (0.1 if active else 0.5):
        return Fault(rng.choice(_SLOW_FAULTS), (victim,))
    if rng.random() < 0.65:
        return Fault(rng.choice(_MEMBER_FAULTS), (victim,))
    link = rng.sample([victim, rng.choice([n for n in range(count) if n != victim])], 2)
    fault = Fault(rng.choice(_LINK_FAULTS), tuple(link))
    return fault if fault not in active else Fault("killed", (victim,))


def inject_faults(cluster, stage, count, rng, seconds):
    """Inflict faults, and check progress after each step. Return the counts. All faults are over at the end."""
    active, counts, slowest, leader = {}, Counter(), 0.0, 0
    with stage.inflict(Fault("slow link", (leader,))):  # A short run might otherwise have no stall at all.
        stage.write_large_entry()
        time.sleep(_SLOW_DWELL_SECONDS)
    end = time.monotonic() + seconds
    try:
        while time.monotonic() < end:
            if rng.random() < 0.25 and all(fault.members != (leader,) for fault in active):
                print(time.strftime("%X"), "handover at", leader, flush=True)
                counts["handover"] += 1
                stage.hand_over(leader)
            has_no_victim = sum(len(fault.members) == 1 for fault in active) == count
            if has_no_victim or rng.random() < (len(active) / count if sound_majorities(count, active) else 0.8):
                fault = rng.choice(list(active))
                print(time.strftime("%X"), "over:", *fault, flush=True)
                active.pop(fault).close()
            else:
                fault = choose_fault(rng, count, active, leader)
                print(time.strftime("%X"), *fault, flush=True)
                counts[fault.name] += 1
                active[fault] = contextlib.ExitStack()
                active[fault].enter_context(stage.inflict(fault))
                if fault.name in _SLOW_FAULTS:
                    stage.write_large_entry()
                    time.sleep(_SLOW_DWELL_SECONDS)
            time.sleep(rng.choice(_DWELL_SECONDS))
            for n in range(count):
                if not cluster.alive(n) and all(fault.members != (n,) for fault in active):
                    counts["restarts by the service manager"] += 1
                    cluster.start(n)
            if not (majorities := sound_majorities(count, active)):
                counts["no majority"] += 1
            elif (took := seconds_to_write(cluster, count)) is not None:
                counts["progress"] += 1
                slowest = max(slowest, took)
                leader = cluster.leader(min(majorities[0]))
                leader = min(majorities[0]) if leader is None else leader
            elif has_slow_leader(cluster, set().union(*majorities), active):
                counts["slow leader"] += 1
            elif all(lacks_voters(cluster, majority) for majority in majorities):
                counts["no majority of the voters"] += 1
            else:
                states = "\n".join(f"{n}: {cluster.status(n)}" for n in sorted(majorities[0]))
                raise AssertionError(f"no write in {_TIMEOUT_SECONDS} s under {list(active)}\n{states}")
    finally:
        for force in active.values():
            force.close()
    return {**counts, "slowest write": round(slowest, 1)}


def main(folder, count, seed, seconds, old_library=None):
    disks, everybody = Disks(folder, count, _DISK_BYTES), range(count)
    with CutCluster(folder, mode=Mode.CHARM) as cluster, Clients(folder / "history", seed) as clients:
        # Expired leases also degrade the health, which would hide an unreported stall.
        cluster.settings = {"lease-seconds": 60}
        stage = Stage(cluster, folder, count)
        if old_library:
            cluster.variables[0]["PYTHONPATH"] = old_library
        cluster.form(count)
        addresses, certificates = {str(n): cluster.address(n) for n in everybody}, str(cluster.state_dir(0) / "tls")
        clients.start(addresses, WITH_DBAPI, certificates=certificates)
        clients.until_asking()

        def is_healthy():
            cluster.start(*(n for n in everybody if not cluster.alive(n)))
            return all((cluster.status(n).get("cluster") or {}).get("health") == "healthy" for n in everybody)

        with health_watch.recording(cluster, count, everybody, folder / "history"):
            counts = inject_faults(cluster, stage, count, random.Random(seed), seconds)
            cluster.wait(is_healthy, "the cluster is healthy again")
        assert cluster.epoch(0) == 1, "a reconfiguration was forced"
        clients.until_asking()
        clients.finish()
        clients.read_everything(addresses, certificates=certificates)
        result = verdict.judge(clients.events(), client.ACCOUNTS * client.BALANCE)
    for n in everybody:
        disks.unmount(n)
    print(counts, result, sep="\n")
    assert not result.problems and all(result.acknowledged(op) for op in OPS)


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]), float(sys.argv[4]), *sys.argv[5:])
