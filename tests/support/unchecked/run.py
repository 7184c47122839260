"""Three members with related applications, an ordinary writer, and the checks that the members have survived."""

from __future__ import annotations

import collections
import contextlib
import functools
import itertools
import os
import re
import resource
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent import futures
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NoReturn

import pytest

from clusters import rows
from clusters.loopback import Cluster
from dbaccessor.network.tls import cert_files, grants, signing
from dbaccessor.network.tls.tls_contexts import Keyring
from demo import history
from fault_run.writer import Writer
from plugins import capabilities
from samples.certificate_authority import NOW, put
from system import memory_limit
from system.sanitizer import Sanitizer
from unchecked import heavy_stories, link, steps
from unchecked.client import Client
from unchecked.link import Link

MEMBERS = range(3)
DATABASES = ("app-0", "app-1", "app-2")
_MIB = 1 << 20
# These limits protect the machine.
_MAX_MEMORY_BYTES = 2800 * _MIB
_MAX_FILE_BYTES = 1024 * _MIB
_RECOVERY_SECONDS = 60
_SHOWN_LOG_LINES = 25
# The crash trace and Python's stacks would hide the assertion and the log.
_NOT_SHOWN = re.compile(r"\t \d+ \d+ |  File |  <no Python|Thread 0x|Extension modules|$")


def advised_bytes(data_bytes: int) -> int:
    """Return the amount of memory that docs/how-to/sizing.md recommends."""
    return 512 * _MIB + 3 * data_bytes + 4 * heavy_stories.LARGEST_COMMIT_BYTES


class Run:
    """A context manager for the members and the writer. A failed check prints diagnostics.

    If a `sanitizer` is given, the members run under it. Otherwise they are killed if they exceed the recommended
    memory. Each is then also in a cgroup of that size, because the transaction limit depends on the free memory.
    """

    def __init__(self, root: Path, sanitizer: Sanitizer | None = None) -> None:
        self.cluster = Cluster(root, block=177, tls=True)
        self.cluster.before = [] if sanitizer is None else sanitizer.command()
        self.clients: list[Client] = []
        self.peak_bytes = 0
        self._sanitizer = sanitizer
        self._addresses = [self.cluster.address(n) for n in MEMBERS]
        self._sizes = dict.fromkeys(DATABASES, 0)
        self._cgroups: dict[int, Path] = {}
        self._problem: str | None = None
        self._stack = contextlib.ExitStack()
        self._beside = contextlib.ExitStack()  # The threads, which must stop before the members do.

    def __enter__(self) -> Run:
        with contextlib.ExitStack() as stack:
            if self._sanitizer is None:
                parent = memory_limit.parent_cgroup()
                if parent is None or not os.access(parent, os.W_OK):
                    capabilities.report_missing("cgroups", "no writable cgroup has the memory controller")
                for n in MEMBERS:
                    self._cgroups[n] = stack.enter_context(memory_limit.cgroup(parent, advised_bytes(0) // _MIB))
            stack.enter_context(self.cluster)
            stack.enter_context(self._beside)
            self.cluster.form(len(MEMBERS))
            self._member_context = Keyring(self.cluster.state_dir(0) / cert_files.DIRECTORY).current().client
            self._contexts = self._grant()
            self._limit_members()
            self._writer = Writer(self.cluster, MEMBERS, pause_seconds=0.1)
            self._began = time.monotonic()
            self._beside.enter_context(self._writer.writing())
            self._beside.enter_context(_repeating(self._enforce_memory, 0.02))
            self._beside.enter_context(_repeating(self._measure_data, 1))
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    @property
    def data_bytes(self) -> int:
        """The sum of each database's largest size so far."""
        return sum(self._sizes.values())

    def add_client(self, database: str, seed: str, *, as_member: bool) -> Client:
        context = self._member_context if as_member else self._contexts[database]
        self.clients.append(Client(self._addresses, context, database, seed))
        return self.clients[-1]

    def watch(self, plays: Sequence[Callable[[], None]], seconds: float) -> None:
        """Call each of `plays` on a thread until all return or time runs out.

        Then check that the cluster has recovered.
        """
        deadline = time.monotonic() + seconds
        with ThreadPoolExecutor(len(plays)) as pool:
            playing = [pool.submit(play) for play in plays]
            try:
                while time.monotonic() < deadline and not all(play.done() for play in playing):
                    for play in futures.wait(playing, 0.1).done:
                        if isinstance(play.exception(), link.EndlessAnswer):
                            self._fail(str(play.exception()))
                        play.result()
                    self._check_members()
                    self._check_writer()
            finally:
                for client in self.clients:
                    client.stop()
        for play in playing:
            play.result()
        self._wait_for_recovery()

    def finish(self) -> history.Verdict:
        """Stop all members, start them again, and compare the writer's rows with its history."""
        self._beside.close()
        self._check_members()
        for n in MEMBERS:
            try:
                status = self.cluster.terminate(n)
            except subprocess.TimeoutExpired:
                self._fail(f"member {n} does not stop", n)
            if status != 0:
                self._fail(f"member {n} has stopped with status {status}", n)
        self.cluster.start(*MEMBERS)
        self._limit_members()
        with _repeating(self._enforce_memory, 0.02):
            self._wait(lambda: self.cluster.serving(*MEMBERS), "the members do not serve after a restart")
            found = collections.Counter(rows.read(self.cluster, *MEMBERS))
        verdict = history.judge(self._writer.attempts, found)
        if verdict.wrong:
            self._fail(f"the writer's rows are wrong: {verdict.wrong}")
        return verdict

    def _grant(self) -> dict[str, ssl.SSLContext]:
        granted, contexts = [], {}
        for database in DATABASES:
            self.cluster.add_application(database)
            credential = signing.new_application_credential(NOW)
            granted.append(grants.Grant(database, credential.authority, max_mib=1024, max_connections=128))
            folder = self.cluster.root / database
            folder.mkdir()
            put(folder / cert_files.CA, "".join([*self.cluster.authority.trusted, credential.authority]).encode())
            put(folder / cert_files.CERTIFICATE, credential.certificate.encode())
            put(folder / cert_files.KEY, credential.key.encode())
            contexts[database] = Keyring(folder).current().client
        for n in MEMBERS:
            put(self.cluster.state_dir(n) / cert_files.DIRECTORY / grants.FILE_NAME, grants.render(granted))
        return contexts

    def _limit_members(self) -> None:
        # RLIMIT_DATA cannot replace `_enforce_memory`, because it also counts heap that was returned to the kernel.
        limits = {resource.RLIMIT_FSIZE: _MAX_FILE_BYTES, resource.RLIMIT_CORE: 0}
        for n, (kind, limit) in itertools.product(MEMBERS, limits.items()):
            resource.prlimit(self.cluster.pid(n), kind, (limit, limit))
        for n, cgroup in self._cgroups.items():
            memory_limit.enter(cgroup, self.cluster.pid(n))

    def _enforce_memory(self) -> None:
        limit = advised_bytes(self.data_bytes) if self._sanitizer is None else _MAX_MEMORY_BYTES
        for n in filter(self.cluster.alive, MEMBERS):
            peak = _peak_bytes(self.cluster.pid(n))
            self.peak_bytes = max(self.peak_bytes, peak)
            if peak > limit and self._problem is None:
                self._problem = f"member {n} has used {peak // _MIB} MiB, but may use {limit // _MIB} MiB"
                self.cluster.kill(n)

    def _measure_data(self) -> None:
        for database, size in self._sizes.items():
            with contextlib.suppress(OSError):
                for (pages,) in steps.rows(self._ask(database, steps.query("PRAGMA page_count"))):
                    self._sizes[database] = max(size, 4096 * pages)
        for cgroup in self._cgroups.values():
            memory_limit.set_limit(cgroup, advised_bytes(self.data_bytes) // _MIB)

    def _ask(self, database: str, request: steps.Send) -> bytes:
        with contextlib.closing(Link(self._addresses, self._member_context)) as leader:
            leader.open(database)
            return leader.ask(request, 5)

    def _check_members(self) -> None:
        if self._problem is not None:
            self._fail(self._problem)
        for n in MEMBERS:
            if not self.cluster.alive(n):
                self._fail(self._problem or f"member {n} has ended with status {self.cluster.terminate(n)}", n)

    def _check_writer(self) -> None:
        written = (attempt.done for attempt in reversed(self._writer.attempts) if attempt.outcome == "acknowledged")
        if time.monotonic() - next(written, self._began) > _RECOVERY_SECONDS:
            self._fail(f"the writer has failed for {_RECOVERY_SECONDS} s: {self._writer.attempts[-1].reason}")

    def _wait_for_recovery(self) -> None:
        left = time.monotonic()
        busy = self._running_threads()

        def is_idle() -> bool:
            busy.intersection_update(self._running_threads())
            return not busy

        self._wait(is_idle, "a member still computes, although the clients have left")
        self._wait(lambda: self._writer.acknowledged(after=left), "the writer cannot write")
        for database in sorted({client.database for client in self.clients}):
            self._wait(functools.partial(self._accepts_a_write, database), f"{database} accepts no write")
        self._wait(lambda: self.cluster.serving(*MEMBERS), "a member does not serve")

    def _accepts_a_write(self, database: str) -> bool:
        with contextlib.suppress(OSError):
            write = steps.execute(f"PRAGMA user_version = {len(self._writer.attempts)}")
            return steps.failure(self._ask(database, write)) is None
        return False

    def _running_threads(self) -> set[Path]:
        found = set()
        for n in MEMBERS:
            with contextlib.suppress(OSError):
                threads = list(Path(f"/proc/{self.cluster.pid(n)}/task").iterdir())
                found |= set(filter(_is_running, threads))
        return found

    def _wait(self, fact: Callable[[], object], problem: str) -> None:
        deadline = time.monotonic() + _RECOVERY_SECONDS
        while not fact():
            self._check_members()
            if time.monotonic() > deadline:
                self._fail(f"{problem}, after {_RECOVERY_SECONDS} s")
            time.sleep(0.05)
        self._check_members()

    def _fail(self, problem: str, member: int | None = None) -> NoReturn:
        parts = [problem, f"The members' logs are in {self.cluster.root}."]
        parts += [f"The last steps of {client}:\n{client.last_steps()}" for client in self.clients]
        for n in MEMBERS if member is None else [member]:
            lines = (self.cluster.root / f"{n}.log").read_text(errors="replace").splitlines()
            shown = [line[:300] for line in lines if not _NOT_SHOWN.match(line)][-_SHOWN_LOG_LINES:]
            parts.append("\n".join([f"The end of the log of member {n}:", *shown]))
        parts += [] if self._sanitizer is None else self._sanitizer.reports()
        pytest.fail("\n\n".join(parts), pytrace=False)


@contextlib.contextmanager
def _repeating(action: Callable[[], None], pause_seconds: float) -> Iterator[None]:
    ended = threading.Event()

    def repeat() -> None:
        while not ended.wait(pause_seconds):
            action()

    with ThreadPoolExecutor(1) as pool:
        repeated = pool.submit(repeat)
        try:
            yield
        finally:
            ended.set()
    repeated.result()


def _peak_bytes(pid: int) -> int:
    """Return the peak memory use. The kernel tracks it, so a spike between two polls is included."""
    with contextlib.suppress(OSError):
        if found := re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{pid}/status").read_text()):
            return 1024 * int(found[1])
    return 0


def _is_running(thread: Path) -> bool:
    with contextlib.suppress(OSError):
        return (thread / "stat").read_text().rpartition(") ")[2][0] in "RD"
    return False
