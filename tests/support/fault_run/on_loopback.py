"""The stage for most fault runs: controllerd processes on loopback, configured directly by the stage."""

from __future__ import annotations

import contextlib
import random
import shutil
import signal
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from clusters.loopback import Cluster
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.raft.disk_log import LastEntry
from dbaccessor.network.tls import cert_files
from demo import history
from fault_run.clients import FROZEN, Clients

_MAX_MEMBERS = 5
_LEAVE_SECONDS = 30


class LoopbackStage:
    """Controllers are named by their numbers."""

    def __init__(self, cluster: Cluster, clients: Clients, folder: Path) -> None:
        self._cluster = cluster
        self._clients = clients
        self._folder = folder
        self._named: list[int] = []
        self._departed: list[str] = []
        self._paused: set[int] = set()
        self._lock = threading.RLock()  # Operator actions and faults run on separate threads.

    def form(self, count: int) -> None:
        self._cluster.form(count)
        self._named = list(range(count))

    def addresses(self) -> dict[str, str]:
        return {str(n): self._cluster.address(n) for n in self._named}

    def certificates(self) -> str:
        """Return a remaining controller's certificate directory, or "" without TLS. A departed one's is rejected."""
        if self._cluster.authority is None:
            return ""
        return str(self._cluster.state_dir(self._named[0]) / cert_files.DIRECTORY)

    def start_clients(self) -> None:
        """Start the external clients, and wait until each kind has had a response."""
        self._clients.start(self.addresses(), FROZEN, certificates=self.certificates())
        self._clients.until_asking()

    def read_everything(self) -> None:
        """Record the final state in the history."""
        self._clients.read_everything(self.addresses(), certificates=self.certificates())

    def controllers(self) -> list[str]:
        return [str(n) for n in self._named]

    def pid(self, name: str) -> int:
        return self._cluster.pid(int(name))

    def exit_status(self, name: str) -> int | None:
        return self._cluster.exit_status(int(name))

    def start(self, name: str) -> None:
        self._cluster.start(int(name))

    def until_writing(self) -> None:
        self._clients.until_asking()

    def leader(self) -> str | None:
        for n in self._named:
            if n not in self._paused and self._cluster.alive(n):
                leader = self._cluster.leader(n)
                if leader is not None:
                    return str(leader)
        return None

    def tell(self, event: str, **facts: object) -> None:
        with (self._folder / "faults.jsonl").open("ab") as out:
            out.write(history.line(event, **facts))

    def faults(self) -> dict[str, Callable[[random.Random, str], contextlib.AbstractContextManager[None]]]:
        return {
            "kill": self._kill,
            "kill two": self._kill_two,
            "pause": self._pause,
            "pause two": self._pause_two,
            "restart": self._restart,
            "power cut": self._power_cut,
            "set back": self._set_back,
            "copied": self._copied,
        }

    def changes(self) -> dict[str, Callable[[random.Random, str], None]]:
        offered: dict[str, Callable[[random.Random, str], None]] = {}
        if len(self._named) < _MAX_MEMBERS:
            offered["add"] = self.add
        if len(self._named) > 1:
            offered["remove"] = self.remove
        return offered

    def load(self, seed: int) -> None:
        """Run built-in clients in every controller that is started from now on."""
        self._cluster.program = ["-m", "fault_run.loaded_controllerd", str(self._folder), str(seed)]

    def quiet(self) -> None:
        """Let the built-in clients finish their operations. Call this after all faults have ended."""
        (self._folder / "enough").touch()
        ended = [self._folder / f"ended-{self._cluster.pid(n)}" for n in self._named]
        self._cluster.wait(lambda: all(file.exists() for file in ended), "the clients inside end what they asked")

    def mend(self) -> float:
        """Revive every controller, and wait until the cluster has recovered. Return the elapsed seconds."""
        return self._cluster.wait(self.is_whole, f"{len(self._named)} members serve, in their roles", 60)

    def is_whole(self) -> bool:
        count = len(self._named)
        roles = (min(3, count), max(0, count - 3), 0)
        return self._cluster.serving(*self._named) and self._cluster.role_counts(self._named[0]) == roles

    # Faults

    @contextlib.contextmanager
    def _killed(self, *numbers: int) -> Iterator[None]:
        with self._lock:
            killed = [n for n in numbers if self._cluster.alive(n)]
            self._cluster.kill(*killed)
            self._paused -= set(killed)
        try:
            yield
        finally:
            with self._lock:
                self._cluster.start(*(n for n in killed if n in self._named and not self._cluster.alive(n)))

    @contextlib.contextmanager
    def _stopped(self, *numbers: int) -> Iterator[None]:
        with self._lock:
            for n in numbers:
                self._cluster.signal(n, signal.SIGSTOP)
            self._paused |= set(numbers)
        try:
            yield
        finally:
            with self._lock:
                for n in numbers:
                    self._cluster.signal(n, signal.SIGCONT)
                self._paused -= set(numbers)

    def _kill(self, rng: random.Random, victim: str) -> contextlib.AbstractContextManager[None]:
        return self._killed(int(victim))

    def _kill_two(self, rng: random.Random, victim: str) -> contextlib.AbstractContextManager[None]:
        return self._killed(*self._two(rng, victim))

    def _pause(self, rng: random.Random, victim: str) -> contextlib.AbstractContextManager[None]:
        return self._stopped(int(victim))

    def _pause_two(self, rng: random.Random, victim: str) -> contextlib.AbstractContextManager[None]:
        return self._stopped(*self._two(rng, victim))

    def _power_cut(self, rng: random.Random, victim: str) -> contextlib.AbstractContextManager[None]:
        return self._killed(*self._named)

    @contextlib.contextmanager
    def _set_back(self, rng: random.Random, victim: str) -> Iterator[None]:
        """Kill a controller and roll its disk back to an old state, so that only the others have the newest writes."""
        n = int(victim)
        with self._lock, contextlib.ExitStack() as force:
            whole = not self._paused and all(self._cluster.alive(other) for other in self._named)
            if whole:
                self._cluster.snapshot(n)
                time.sleep(rng.uniform(0.1, 0.6))
            force.enter_context(self._killed(n))
            if whole and self._others_have_all_of(n):
                self._cluster.set_back(n)
            force = force.pop_all()
        with force:
            yield

    def _others_have_all_of(self, n: int) -> bool:
        """Wait briefly until every other controller's log is as up to date as that of `n`, which was killed."""

        def end(m: int) -> LastEntry:
            return disk_log.last_entry_on_disk(self._cluster.state_dir(m) / "dqlite") or disk_log.NO_ENTRY

        others, until = [m for m in self._named if m != n], time.monotonic() + 1
        while len(others) > 1 and time.monotonic() < until:
            if all(end(m) >= end(n) for m in others):
                return True
            time.sleep(0.02)
        return False

    @contextlib.contextmanager
    def _copied(self, rng: random.Random, victim: str) -> Iterator[None]:
        """Kill a controller and replace its data directory with a copy.

        In a cluster of more than three that is not whole, the member is only killed. Otherwise two voters could be
        copies at once, and the cluster would wait for an operator. The third voter and a stand-by cannot elect a
        leader, and no copy begins a new epoch while those two have their original directories.
        """
        data = self._cluster.state_dir(int(victim)) / "dqlite"
        with self._lock:
            may_copy = len(self._named) <= 3 or (not self._paused and self.is_whole())
        with self._killed(int(victim)):
            if may_copy and data.exists():
                shutil.copytree(data, data.with_name("copy"))
                shutil.rmtree(data)
                data.with_name("copy").rename(data)
            yield

    @contextlib.contextmanager
    def _restart(self, rng: random.Random, victim: str) -> Iterator[None]:
        """Restart a controller cleanly. If it does not stop in time, kill it, as systemd would."""
        n = int(victim)
        if self._cluster.alive(n) and n not in self._paused:
            self._cluster.terminate(n)
        with self._killed(n):
            yield
        with self._lock:
            if not self._cluster.alive(n) and n in self._named:
                self._cluster.start(n)

    def _two(self, rng: random.Random, victim: str) -> list[int]:
        others = [n for n in self._named if n != int(victim)]
        return [int(victim), *rng.sample(others, min(1, len(others)))]

    # Operator actions

    def add(self, rng: random.Random, victim: str) -> None:
        """Add a controller with a number that has never been used."""
        with self._lock:
            new = max([*self._named, *map(int, self._departed)]) + 1
            self._cluster.start(new)  # It waits for its configuration, and may be killed from now on.
            self._named.append(new)
            self._publish()
            self._clients.introduce(self.addresses(), certificates=self.certificates())
        until = time.monotonic() + 10
        while not self._cluster.serving(new) and time.monotonic() < until:
            time.sleep(0.1)

    def remove(self, rng: random.Random, victim: str) -> None:
        """Remove a controller cleanly. If it cannot leave in time, it stays a member: nothing is forced."""
        n = int(victim)
        try:
            _, answer = self._cluster.request(n, "POST", "/leave", timeout_seconds=_LEAVE_SECONDS)
        except Exception as error:  # It was killed or paused, so it did not leave.
            self.tell("refused", name="remove", victim=victim, reason=str(error), at=time.monotonic())
            return
        if not answer.get("left"):
            self.tell("refused", name="remove", victim=victim, reason=str(answer), at=time.monotonic())
            return
        with self._lock:
            self._named.remove(n)
            self._departed.append(victim)
            self._publish()
            self._clients.introduce(self.addresses(), certificates=self.certificates())
        if self._cluster.alive(n):
            self._cluster.terminate(n)

    def _publish(self) -> None:
        self._cluster.configure(self._named, departed=list(self._departed))
