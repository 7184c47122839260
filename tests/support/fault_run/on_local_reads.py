"""A fault run of local reads: each member has its own host, with a `bank_client` that reads its replica, under TLS.

The members run in the standalone mode.

Run it as root, in a new network namespace: `unshare --net python -m fault_run.on_local_reads FOLDER MEMBERS SECONDS
SEED`. A further argument names the `lib` of a release. Member 0 then runs that release, member 1 this checkout, and the
others change between the two at each start.
"""

from __future__ import annotations

import collections
import contextlib
import json
import random
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from clusters import served_members
from clusters.cut_cluster import CutCluster
from dbaccessor import authority
from dbaccessor.client.local_reads import shared_state
from fault_run import archives, bank_client, bank_verdict, batches, chain, chain_verdict, migrations, orders

_WAIT_SECONDS = 180
_SETTLE_SECONDS = 60
_EXTRA_SECONDS = 400
_ASK = """
import json, sys, dbaccessor
db = dbaccessor.connect(sys.argv[1], database=sys.argv[3], local_reads=False, wait_seconds=60)
with db.transaction():
    print(json.dumps([db.execute(sql).fetchall() for sql in sys.argv[2].split(";")][-1]))
"""


class Stage:
    def __init__(self, root: Path, count: int, hosts: CutCluster, seed: int, release: str | None) -> None:
        self.root = root
        self.numbers = range(count)
        self.random = random.Random(seed)
        self.clients: dict[int, subprocess.Popen[bytes]] = {}
        self._members: dict[int, subprocess.Popen[bytes]] = {}
        self._hosts = hosts
        self._release = release
        self._starts = collections.Counter[int]()
        authority.found(root / "secret")

    def close(self) -> None:
        for process in (*self.clients.values(), *self._members.values()):
            process.kill()
            process.communicate()

    def start(self, n: int) -> None:
        place = "--address", self._hosts.address(n), "--members", ",".join(map(self._hosts.address, self.numbers))
        options = "--secret", self.root / "secret" / authority.FILE_NAME, "--local-reads", "true", "--log-level", "info"
        self._starts[n] += 1
        is_released = n == 0 or (n > 1 and self._starts[n] % 2 == 0)
        words = self._directory(n), *place, *options, "--database", f"main,{chain.DATABASE}"
        variables = {}
        program = ()
        if is_released and self._release is not None:
            variables["PYTHONPATH"] = self._release
        else:
            words += "--metrics-listen", bank_client.METRICS_HOST
            program = served_members.with_size_limits(SPLIT_BYTES=256 << 10)
        log = self.root / f"member-{n}.log"
        self._members[n] = served_members.serve(
            *words, variables=variables, log=log, through=self._on_host(n), program=program
        )

    def start_client(self, n: int) -> None:
        words = self._directory(n), self.root / f"history-{n}.jsonl", self.random.randrange(10**9)
        line = [*self._on_host(n), sys.executable, "-m", "fault_run.bank_client", *map(str, words)]
        with (self.root / f"client-{n}.log").open("ab") as log:
            self.clients[n] = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=log, stderr=log)

    def ask(self, script: str, database: str = "main") -> Any:
        """Run statements in one transaction on the leader, and return the last one's rows."""
        words = [*self._hosts.enter(0), sys.executable, "-c", _ASK, str(self._directory(0)), script, database]
        return json.loads(subprocess.run(words, stdout=subprocess.PIPE, check=True, timeout=_WAIT_SECONDS).stdout)

    def history(self) -> list[bank_verdict.Line]:
        """Return what the clients have recorded so far, except for a line that is still being written."""
        paths = self.root.glob("history-*.jsonl")
        return [json.loads(line) for path in paths for line in path.read_text().split("\n")[:-1]]

    def settle(self, seconds: float) -> bool:
        """Return whether all members become healthy and read locally within the timeout."""
        deadline = time.monotonic() + seconds
        while not all(self._is_well(n) and served_members.is_ready(self._directory(n)) for n in self.numbers):
            ended = {n: code for n, process in self._members.items() if (code := process.poll()) is not None}
            assert not ended, f"members have ended by themselves: {ended}"
            if time.monotonic() > deadline:
                return False
            time.sleep(0.3)
        return True

    def victim(self) -> int:
        """Return the leader or, half of the time, a random member."""
        leader = (self._status(self.random.choice(self.numbers)).get("cluster") or {}).get("leader")
        leaders = [n for n in self.numbers if self._hosts.address(n) == leader]
        return self.random.choice(leaders if leaders and self.random.random() < 0.5 else self.numbers)

    def faults(self) -> dict[str, Callable[[int], contextlib.AbstractContextManager[None]]]:
        return {
            "kill": lambda n: self._down(signal.SIGKILL, n),
            "restart": lambda n: self._down(signal.SIGTERM, n),
            "kill all": lambda _: self._down(signal.SIGKILL, *self.numbers),
            "pause": lambda n: self._paused(self._members[n]),
            "pause the program": lambda n: self._paused(self.clients[n]),
            "pause the machine": lambda n: self._paused(self._members[n], self.clients[n]),
            "cut": lambda n: self._cut(n, "both"),
            "cut incoming": lambda n: self._cut(n, "in"),
            "cut outgoing": lambda n: self._cut(n, "out"),
            "delete the replica": self._deleted,
        }

    @contextlib.contextmanager
    def _down(self, number: int, *members: int) -> Iterator[None]:
        for n in members:
            self._members[n].send_signal(number)
        for n in members:
            self._members[n].communicate(timeout=_WAIT_SECONDS)
        yield
        for n in members:
            self.start(n)

    @contextlib.contextmanager
    def _paused(self, *processes: subprocess.Popen[bytes]) -> Iterator[None]:
        for process in processes:
            process.send_signal(signal.SIGSTOP)
        yield
        for process in processes:
            process.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def _cut(self, n: int, way: str) -> Iterator[None]:
        self._hosts.cut(n, way)
        yield
        self._hosts.heal()

    @contextlib.contextmanager
    def _deleted(self, n: int) -> Iterator[None]:
        home = self._directory(n) / shared_state.FOLDER
        if self.random.random() < 0.5:
            shutil.rmtree(home, ignore_errors=True)
        with contextlib.suppress(OSError):
            for path in home.glob("*/*.sqlite-*"):
                path.unlink()
        yield

    def _directory(self, n: int) -> Path:
        return self.root / f"member-{n}"

    def _status(self, n: int) -> dict[str, Any]:
        return served_members.status(self._directory(n))

    def _on_host(self, n: int) -> list[str]:
        """Return a command that runs a program on this host in its own session, until this process exits."""
        return ["setsid", "setpriv", "--pdeathsig", "KILL", "--", *self._hosts.enter(n)]

    def _is_well(self, n: int) -> bool:
        """Check one member. In a mixed cluster, it may send reads to a leader with a different SQLite version."""
        status = self._status(n)
        is_healthy = (status.get("cluster") or {}).get("health") == "healthy"
        return is_healthy and (self._release is not None or status["local-reads"]["on"])


def _disturb(stage: Stage, seconds: float) -> collections.Counter[str]:
    """Inject each kind of fault in turn. A third of them overlap with a second fault on another member.

    Some code paths are rare, especially in a mixed cluster or on a slow machine, so the faults continue for up to
    `_EXTRA_SECONDS` until the clients have exercised them all.
    """
    choose, faults, done = stage.random, stage.faults(), collections.Counter[str]()
    due: list[str] = []
    ends = time.monotonic() + seconds
    while (now := time.monotonic()) < ends or (now < ends + _EXTRA_SECONDS and _coverage_gaps(stage.history())):
        due = due or choose.sample(sorted(faults), len(faults))
        planned = [(due.pop(), stage.victim())]
        if planned[0][0] != "kill all" and choose.random() < 1 / 3:
            other = choose.choice([n for n in stage.numbers if n != planned[0][1]])
            planned.append((choose.choice(("kill", "pause", "cut")), other))
        with contextlib.ExitStack() as overlapping:
            for name, n in planned:
                print(f"{time.monotonic():.3f} {name}: member {n}", flush=True)
                overlapping.enter_context(faults[name](n))
                done[name] += 1
                time.sleep(choose.uniform(0.5, 5))
        if choose.random() < 0.8:
            stage.settle(_SETTLE_SECONDS)
        time.sleep(choose.uniform(1, 4))
    return done


def run(root: Path, count: int, seconds: float, seed: int, release: str | None = None) -> list[str]:
    """Print what was done, and return the problems."""
    with CutCluster(root) as hosts, contextlib.closing(Stage(root, count, hosts, seed, release)) as stage:
        for n in stage.numbers:
            stage.start(n)
        assert stage.settle(_WAIT_SECONDS), "the cluster does not form"
        stage.ask(bank_client.SCHEMA + archives.SCHEMA + orders.SCHEMA + ";".join(migrations.script(0)))
        stage.ask(";".join(batches.SCHEMA))
        stage.ask(chain.SCHEMA.strip("; \n"), chain.DATABASE)
        for n in stage.numbers:
            stage.start_client(n)
        faults = _disturb(stage, seconds)
        found = [] if stage.settle(_WAIT_SECONDS) else ["reads are not local again on every member"]
        found += [f"client {n} has ended" for n, client in stage.clients.items() if client.poll() is not None]
        for client in stage.clients.values():
            client.kill()
            client.wait()
        tokens = dict(stage.ask("SELECT number, token FROM transfer"))
        generation = stage.ask("SELECT * FROM shape")[0][0]
        if (archive := stage.ask(archives.CHECK)[0])[1] != 1:
            found.append(f"the archive is empty or torn: {archive}")
        purchases = stage.ask(orders.PURCHASES)
        items = stage.ask(orders.ITEMS)
        parts = stage.ask(batches.SUMMARY)
        links = stage.ask(chain.LINKS, chain.DATABASE)
        seats = dict(stage.ask(chain.SEATS, chain.DATABASE))
    history = stage.history()
    counts = bank_verdict.counts(history)
    print(
        f"{count} members, {seconds:g} s, seed {seed}: {len(tokens)} transfers, {faults.total()} faults {dict(faults)}"
    )
    print("\n".join(f"{kind}: {total}, of which local: {local}" for kind, (total, local) in counts.items()))
    print(f"commits by path: {dict(_count_commit_paths(history))}")
    found += bank_verdict.problems(history, tokens)
    found += migrations.problems(history, generation)
    found += orders.problems(history, purchases, items)
    stored, failed = ([line["token"] for line in history if line["kind"] == kind] for kind in ("batch", "batch failed"))
    found += batches.problems(parts, stored, failed)
    found += chain_verdict.problems(history, links, seats)
    return found + _coverage_gaps(history)


def _count_commit_paths(history: list[bank_verdict.Line]) -> collections.Counter[str]:
    """Return the number of commits that leaders of this version made on each path."""
    paths = collections.Counter[str]()
    for line in history:
        paths.update(line.get("paths", {}))
    return paths


def _coverage_gaps(history: list[bank_verdict.Line]) -> list[str]:
    """Return a message for each workload or code path that the run has not exercised."""
    counts, paths = bank_verdict.counts(history), _count_commit_paths(history)
    local_kinds = {kind for kind, (_, local) in counts.items() if local}
    levels = ("linearizable", "request", "bounded", "async", "shape")
    shapes = ("shape on the leader", "shape with types", "shape async")
    workloads = ("migration", "order", "batch", *shapes, *chain.WRITES_ALONE)
    return [
        *(f"the history has no {kind}" for kind in workloads if kind not in counts),
        *(f"no {kind} read was local" for kind in levels if kind not in local_kinds),
        *(f"no {kind} ran on a replica" for kind in chain.TRANSACTIONS if kind not in local_kinds),
        *(f"no commit took the path {path}" for path in ("replica", "moved", "shared", "leader") if not paths[path]),
    ]


if __name__ == "__main__":
    (folder := Path(sys.argv[1]).resolve()).mkdir(parents=True, exist_ok=True)
    problems = run(folder, int(sys.argv[2]), float(sys.argv[3]), int(sys.argv[4]), *sys.argv[5:])
    print(*problems[:20], f"{len(problems)} problems; the logs are in {folder}", sep="\n")
    sys.exit(bool(problems))
