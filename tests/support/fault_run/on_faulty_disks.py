"""`dbaccessor serve` members on disks that can fail, and the scenarios that exercise those disks.

A scenario calls `Members.reach` with its victim just before the disk calls under test, and `Members.play` starts the
fault at that point. Afterwards it repairs the disk, and checks that the victim has recovered automatically with every
row.
"""

from __future__ import annotations

import collections
import contextlib
import itertools
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import dbaccessor
from clusters import served_members
from dbaccessor import dbapi
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.raft.file_format import Listing
from dbaccessor.state.store import Store
from injection import freezing
from injection.faulty_disk import Fault, FaultyDisk

_SECONDS = 60
_CLUSTERS = itertools.count()
# With a small database, a segment holds 20 such rows, and a snapshot follows every segment or two.
_FILLER_BYTES = 400_000


class Members:
    """A context manager that starts the members, waits until they are healthy, and stops them on exit."""

    def __init__(self, root: Path, library: Path, count: int = 3) -> None:
        self.numbers = range(count)
        self.disks = [FaultyDisk(library, root / str(n)) for n in self.numbers]
        self.acknowledged: set[int] = set()
        self._root = root
        first = 10 + next(_CLUSTERS) % 80 * 3  # Clients remember which cluster they saw at an address.
        self._addresses = [f"127.83.{os.getpid() % 250}.{first + n}" for n in self.numbers]
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._values = itertools.count()
        self._stack = contextlib.ExitStack()
        self._on_reach: Callable[[FaultyDisk], None] = lambda _: None
        self.victim = 0
        self._is_stop_due = self._is_starting = False

    def __enter__(self) -> Members:
        with contextlib.ExitStack() as stack:
            stack.callback(lambda: self.kill(*self._processes))
            self.start(*self.numbers)
            self.wait_until_healthy()
            self.wait(lambda: served_members.is_ready(self.directory(0)), "the database exists")
            self._db = stack.enter_context(contextlib.closing(self.connect()))
            self._db.executescript("CREATE TABLE t (n INTEGER PRIMARY KEY); CREATE TABLE filler (n PRIMARY KEY, b)")
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def connect(self, seconds: float = 30):
        return dbaccessor.connect(members=self._addresses, autocommit=True, wait_seconds=seconds, timeout=seconds)

    def directory(self, n: int) -> Path:
        return self._root / str(n) / "state"

    def listing(self, n: int) -> Listing:
        return Listing.of(Store(self.directory(n)).data_dir)

    def last_index(self, n: int) -> int:
        last = disk_log.last_entry_on_disk(Store(self.directory(n)).data_dir)
        return last.index if last else 0

    def log(self, n: int) -> str:
        return (self._root / str(n) / "log").read_text(errors="replace")

    def start(self, *numbers: int) -> None:
        for n in numbers:
            words = [self.directory(n), "--log-level", "info"]
            words += ["--address", self._addresses[n], "--members", ",".join(self._addresses)]
            log = self._root / str(n) / "log"
            self._processes[n] = served_members.serve(*words, variables=self.disks[n].environment, log=log)

    def kill(self, *numbers: int) -> None:
        processes = [self._processes.pop(n) for n in numbers]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def stop(self, n: int) -> None:
        self._processes[n].terminate()
        assert self._processes[n].wait(_SECONDS) == 0, self.log(n)[-3000:]
        del self._processes[n]

    def freeze(self, n: int) -> None:
        freezing.freeze(self._processes[n])

    def thaw(self, n: int) -> None:
        self._processes[n].send_signal(signal.SIGCONT)

    def status(self, n: int) -> dict:
        return served_members.status(self.directory(n))

    def disk_problem(self, n: int) -> str:
        waits = self.status(n).get("waits", ())
        return next((f"{wait['reason']}; {wait['remedy']}" for wait in waits if wait["for"] == "disk"), "")

    def leader(self) -> int:
        def leads(n: int) -> bool:
            return any(m["leader"] and m["here"] for m in (self.status(n).get("cluster") or {}).get("members", ()))

        return self.wait(lambda: [n for n in self._processes if leads(n)], "a member leads")[0]

    def others(self, n: int) -> list[int]:
        return [other for other in self.numbers if other != n]

    def wait(self, fact, what: str, seconds: float = _SECONDS):
        """Return the first true result of `fact`."""
        deadline = time.monotonic() + seconds
        while not (found := fact()):
            self._supervise()
            if time.monotonic() > deadline:
                told = (f"--- {n}: {self.status(n).get('waits')}\n{self.log(n)[-2500:]}" for n in self.numbers)
                raise AssertionError("\n".join([f"not within {seconds} s: {what}", *told]))
            time.sleep(0.05)
        return found

    def wait_until_healthy(self) -> None:
        def is_healthy(n: int) -> bool:
            status = self.status(n)
            margin = (status.get("cluster") or {}).get("may-lose")
            return status.get("state") == "serving" and not status["waits"] and margin == len(self.numbers) // 2

        self.wait(lambda: all(map(is_healthy, self.numbers)), "all members are healthy")

    def write(self, filler_bytes: int = _FILLER_BYTES) -> bool:
        """Commit a row, and return True if it was acknowledged."""
        self._supervise()
        value = next(self._values)
        script = f"INSERT INTO t VALUES ({value}); REPLACE INTO filler VALUES (1, randomblob({filler_bytes}))"
        try:
            self._db.executescript(f"BEGIN; {script}; COMMIT")
        except dbapi.Error:
            self._db.rollback()
            return False
        self.acknowledged.add(value)
        return True

    @contextlib.contextmanager
    def impatient(self) -> Iterator[None]:
        """Make `write` give up after two seconds."""
        patient = self._db
        with contextlib.closing(self.connect(seconds=2)) as self._db:
            yield
        self._db = patient

    def rows(self) -> set[int]:
        return {n for (n,) in self._db.execute("SELECT n FROM t")}

    def write_until(self, fact: Callable[[], object], what: str) -> None:
        def is_done() -> bool:
            return any(self.write() and fact() for _ in range(10))

        self.wait(is_done, what)

    def reach(self, victim: int, *, is_starting: bool = False) -> None:
        self.victim = victim
        self._is_starting = is_starting
        self._on_reach(self.disks[victim])

    def trace(self, scene: Callable[[Members], None]) -> collections.Counter[str]:
        """Run the scenario on healthy disks, and return the victim's disk calls."""
        self._on_reach = FaultyDisk.begin_trace
        scene(self)
        self.check()
        return self.disks[self.victim].end_trace()

    def play(self, scene: Callable[[Members], None], fault: Fault, *, stops: bool = False) -> bool:
        """Run the scenario with the fault, and return whether the fault fired. `stops` stops the victim meanwhile."""

        def begin(disk: FaultyDisk) -> None:
            disk.begin(fault)
            self._is_stop_due = stops

        self._on_reach = begin
        scene(self)
        ends = time.monotonic() + fault.delay_ms / 1000  # A scenario may end at the first delayed call.
        self.wait(lambda: time.monotonic() >= ends or not self.write(0), "the delay has passed")
        self._supervise()
        self._is_stop_due = False
        self.disks[self.victim].repair()
        self.start(*(n for n in self.numbers if n not in self._processes))
        self.check()
        return self.is_hit

    @property
    def is_hit(self) -> bool:
        return self.disks[self.victim].hits > 0

    def check(self) -> None:
        """Check that all members are healthy, still have their own data, and hold every acknowledged row on disk."""
        self.wait(lambda: self.write(0), "a write succeeds")
        self.wait_until_healthy()
        self._is_starting = False
        for n in self.numbers:
            assert not (self.directory(n) / "aside").exists(), self.log(n)[-5000:]
        if len(self.numbers) > 1:  # Replicas are built from the member's own log. A single member has none.
            self.wait(lambda: self.status(self.victim).get("local-reads", {}).get("on"), "the victim has its replica")
        with contextlib.closing(dbaccessor.connect(self.directory(self.victim), autocommit=True)) as local:
            assert self.acknowledged <= {n for (n,) in local.execute("SELECT n FROM t")} == self.rows()

    def _supervise(self) -> None:
        """Fail if a member has exited. Stop the victim if that is due."""
        for n, process in list(self._processes.items()):
            # A process that cannot write its first files reports the error and exits, leaving the retry to its
            # supervisor.
            if process.poll() == 1 and n == self.victim and self._is_starting and self.is_hit:
                assert "Traceback" not in self.log(n), self.log(n)[-5000:]
                self._is_starting = False
                del self._processes[n]
            else:
                assert process.poll() is None, f"member {n} has ended with {process.poll()}\n{self.log(n)[-5000:]}"
        if self._is_stop_due and self.is_hit and self.victim in self._processes and self.status(self.victim):
            self._is_stop_due = False
            self.stop(self.victim)


def leading(members: Members) -> None:
    """The leader changes segments, takes a snapshot, and removes old files."""
    _append(members, members.leader())


def following(members: Members) -> None:
    """A follower does the same."""
    _append(members, members.others(members.leader())[0])


def _append(members: Members, victim: int) -> None:
    members.reach(victim)
    for _ in range(90):
        members.write()
        if members.is_hit:
            break
    for _ in range(3):
        members.write()


def voting(members: Members) -> None:
    """A follower stores a new term and its vote, because the leader stops."""
    leader = members.leader()
    members.reach(members.others(leader)[0])
    members.stop(leader)
    members.start(leader)
    members.wait(lambda: members.is_hit or members.write(0), "the election has ended")


def truncating(members: Members, before: Callable[[int], None] = lambda _: None) -> None:
    """A former leader truncates a log entry that no other member received."""
    victim = members.leader()
    before(victim)
    others = members.others(victim)
    with contextlib.closing(members.connect(seconds=0.5)) as db:
        db.execute("BEGIN")
        db.execute("REPLACE INTO filler VALUES (2, random())")
        members.kill(*others)
        with contextlib.suppress(dbapi.Error):
            db.execute("COMMIT")
    members.freeze(victim)
    members.start(*others)
    members.wait(lambda: members.write(0), "the others have a leader")
    index = members.last_index(others[0])
    members.reach(victim)
    members.thaw(victim)
    members.wait(lambda: members.is_hit or members.last_index(victim) >= index, "the former leader follows")


def installing(members: Members) -> None:
    """A killed follower restarts and receives a snapshot, because the leader has compacted the entries it needs."""
    victim = members.others(members.leader())[0]
    members.kill(victim)
    index = members.last_index(victim)

    def is_trimmed(n: int) -> bool:
        return min((first for first, _, _ in members.listing(n).closed), default=0) > index + 1

    members.write_until(lambda: all(map(is_trimmed, members.others(victim))), "the log is trimmed")
    last = members.last_index(members.leader())
    members.reach(victim, is_starting=True)
    members.start(victim)

    # Sometimes no snapshot is sent, because a message with the missing entries is still in the leader's queue.
    def has_caught_up() -> bool:
        return members.last_index(victim) > max(last, members.listing(victim).snapshot[1])

    members.wait(lambda: members.is_hit or (members.write(0) and has_caught_up()), "the follower stores new entries")
