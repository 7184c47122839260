"""Measures a small cluster's memory use, idle load and client startup time. Run `python -m bench.footprint`.

Each per-member figure is the mean of three members with TLS and the default settings.
"""

from __future__ import annotations

import contextlib
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import dbaccessor
from bench.cluster import BenchError
from bench.controllers import Controllers
from dbaccessor import authority

_COMMITS = 10_000
_SETTLE_SECONDS = 5
_IDLE_SECONDS = 20
_STARTS = 5
_COMMAND = (sys.executable, "-m", "dbaccessor")
_READ = "import sys, dbaccessor; dbaccessor.connect(sys.argv[1]).execute('SELECT * FROM t LIMIT 1').fetchone()"

Note = Callable[[str, float], None]


def measure_members(note: Note, folder: Path) -> None:
    """Pass each result to `note`. Each member is used by one program. Raises BenchError."""
    with _members(folder) as (pids, db):
        note("member memory at startup, MB", _megabytes(pids, "VmRSS"))
        db.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT UNIQUE, body TEXT)")
        bytes_before = _written_bytes(pids)
        for _ in range(_COMMITS):
            db.execute("INSERT INTO t (name, body) VALUES (?, ?)", (os.urandom(8).hex(), os.urandom(100).hex()))
        note("member, KiB written per commit", (_written_bytes(pids) - bytes_before) / _COMMITS / 1024)
        note(f"member during {_COMMITS:,} commits, peak MB", _megabytes(pids, "VmHWM"))
        _measure_idle(note, "member", pids)
        note("script that reads a row, ms of CPU", _start_ms(sys.executable, "-c", _READ, f"{folder}/0"))
        note("dbaccessor ready, ms of CPU", _start_ms(*_COMMAND, "ready", f"{folder}/0"))


def measure_controllers(note: Note, folder: Path) -> None:
    with Controllers(folder) as controllers:
        _measure_idle(note, "controllerd", [process.pid for process in controllers._processes.values()])


@contextlib.contextmanager
def _members(folder: Path) -> Iterator[tuple[list[int], dbaccessor.dbapi.Connection]]:
    addresses = [f"127.91.{os.getpid() % 250}.{n}" for n in (1, 2, 3)]
    secret = folder / "authority"
    authority.found(secret)
    with contextlib.ExitStack() as stack:
        pids = []
        for n, address in enumerate(addresses):
            options = f"--address={address}", f"--members={','.join(addresses)}", f"--secret={secret}"
            process = stack.enter_context(subprocess.Popen([*_COMMAND, "serve", f"{folder}/{n}", *options]))
            stack.callback(process.kill)
            pids.append(process.pid)
        stack.callback(dbaccessor.close_all)
        connections = []
        for n, address in enumerate(addresses):
            _wait_until_ready(folder / str(n))
            connections.append(dbaccessor.connect(folder / str(n), address, addresses, secret=secret, autocommit=True))
        yield pids, connections[-1]


def _wait_until_ready(directory: Path) -> None:
    deadline = time.monotonic() + 120
    while (result := subprocess.run([*_COMMAND, "ready", directory], capture_output=True, text=True)).returncode:
        if time.monotonic() > deadline:
            raise BenchError(result.stderr.strip())
        time.sleep(1)


def _measure_idle(note: Note, kind: str, pids: Sequence[int]) -> None:
    def counts() -> dict[str, float]:
        threads = [thread for pid in pids for thread in Path(f"/proc/{pid}/task").iterdir()]
        nanoseconds = sum(int((thread / "schedstat").read_text().split()[0]) for thread in threads)
        wakeups = sum(_field(thread / "status", "voluntary_ctxt_switches") for thread in threads)
        return {
            "% of a core": nanoseconds / 1e7 / len(pids),
            "wake-ups per second": wakeups / len(pids),
            "GB written per day": _written_bytes(pids) * 86400 / 1e9,
        }

    time.sleep(_SETTLE_SECONDS)
    before = counts()
    time.sleep(_IDLE_SECONDS)
    for name, count in counts().items():
        note(f"idle {kind}, {name}", (count - before[name]) / _IDLE_SECONDS)
    note(f"idle {kind}, MB", _megabytes(pids, "VmRSS"))


def _start_ms(*command: str) -> float:
    times = []
    for _ in range(_STARTS):
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        subprocess.run(command, check=True, timeout=60)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        times.append(after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime)
    return 1000 * statistics.median(times)


def _megabytes(pids: Sequence[int], name: str) -> float:
    return statistics.mean(_field(Path(f"/proc/{pid}/status"), name) for pid in pids) * 1024 / 1e6


def _written_bytes(pids: Sequence[int]) -> float:
    return statistics.mean(_field(Path(f"/proc/{pid}/io"), "write_bytes") for pid in pids)


def _field(path: Path, name: str) -> int:
    return next(int(line.split()[1]) for line in path.read_text().splitlines() if line.startswith(f"{name}:"))


def main() -> None:
    for measure in (measure_members, measure_controllers):
        with tempfile.TemporaryDirectory() as folder:
            measure(lambda name, value: print(f"{value:8.2f}  {name}"), Path(folder))


if __name__ == "__main__":
    main()
