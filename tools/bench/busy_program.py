"""Measures how much four busy threads in the leader's program slow down another member's commits.

The same threads run alternately in the leader's program and in a process that is unrelated to the database.
"""

from __future__ import annotations

import contextlib
import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import dbaccessor
from bench.cluster import BenchError
from bench.numbers import ratio
from dbaccessor import dbapi
from dbaccessor.state import status_socket

INSIDE = "commit with busy threads in the leader's program, p50 ms"
BESIDE = "commit beside a busy process, p50 ms"
RATIO = "commit with busy threads, in the leader's program / in another process"
# Each line of input starts or stops the threads.
_PROGRAM = """
import sys, threading, dbaccessor
if sys.argv[1:]:
    dbaccessor.connect(*sys.argv[1:])
def spin():
    while is_busy:
        pass
is_busy = False
print(flush=True)
for _ in sys.stdin:
    is_busy = not is_busy
    for _ in range(4 * is_busy):
        threading.Thread(target=spin).start()
    print(flush=True)
is_busy = False
dbaccessor.close_all()
"""


def measure(note: Callable[[str, float], None], folder: Path, rounds: int, seconds: float) -> None:
    """Pass each result to `note`. Raises BenchError."""
    addresses = [f"127.90.{os.getpid() % 250}.{n}" for n in (1, 2, 3)]
    members = [(f"{folder}/{address}", address, ",".join(addresses)) for address in addresses]
    with contextlib.ExitStack() as stack:

        def start(*arguments: str) -> subprocess.Popen[bytes]:
            command = [sys.executable, "-c", _PROGRAM, *arguments]
            return stack.enter_context(
                subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
            )

        leader, other, unrelated = start(*members[0]), start(*members[1]), start()  # The first member is the leader.
        stack.callback(dbaccessor.close_all)
        try:
            db = dbaccessor.connect(*members[2], autocommit=True)
            db.execute("CREATE TABLE t (a)")
            for program in (leader, other, unrelated):
                _wait_for(program)
            for _ in range(rounds):
                inside = _commit_ms(db, leader, seconds)
                if addresses[0] not in str(json.loads(status_socket.ask(Path(members[0][0])))["cluster"]["leader"]):
                    raise BenchError("the busy program's member is no longer the leader")
                note(INSIDE, inside)
                note(BESIDE, _commit_ms(db, unrelated, seconds))
        except (dbapi.Error, OSError) as error:
            raise BenchError(f"a commit failed while the busy threads were running: {error}") from error


def ratios(values: Mapping[str, Sequence[float]]) -> dict[str, dict[str, float]]:
    return {RATIO: ratio(values[INSIDE], values[BESIDE])} if BESIDE in values else {}


def _commit_ms(db: dbapi.Connection, busy: subprocess.Popen[bytes], seconds: float) -> float:
    _toggle(busy)
    durations, end = [], time.monotonic() + seconds
    while (start_time := time.monotonic()) < end:
        db.execute("INSERT INTO t VALUES (1)")
        durations.append(time.monotonic() - start_time)
    _toggle(busy)
    return round(1000 * statistics.median(durations), 2)


def _toggle(program: subprocess.Popen[bytes]) -> None:
    assert program.stdin is not None
    program.stdin.write(b"\n")
    _wait_for(program)


def _wait_for(program: subprocess.Popen[bytes]) -> None:
    assert program.stdout is not None
    program.stdout.readline()
