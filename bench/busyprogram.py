"""`python -m bench.busyprogram`: what four busy threads in the leader's program cost another member's commits.

The same threads run in turn in the leader's program and in a process that has nothing to do with the database.
"""

from __future__ import annotations

import contextlib
import os
import statistics
import subprocess
import sys
import tempfile
import time

import dbaccessor
from bench.numbers import ratio
from dbaccessor import dbapi

_ROUNDS, _SECONDS = 7, 2.0
# Each line of its input starts or ends the threads.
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


def main() -> None:
    addresses = [f"127.90.{os.getpid() % 250}.{n}" for n in (1, 2, 3)]
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        places = [(f"{folder}/{address}", address, ",".join(addresses)) for address in addresses]

        def start(*place: str) -> subprocess.Popen[bytes]:
            line = [sys.executable, "-c", _PROGRAM, *place]
            return stack.enter_context(subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0))

        leader, other, unrelated = start(*places[0]), start(*places[1]), start()  # The founder leads.
        stack.callback(dbaccessor.close_all)
        db = dbaccessor.connect(*places[2], autocommit=True)
        db.execute("CREATE TABLE t (a)")
        for program in (leader, other, unrelated):
            _wait_for(program)
        rounds = [(_commit_ms(db, leader), _commit_ms(db, unrelated)) for _ in range(_ROUNDS)]
    inside, beside = zip(*rounds, strict=True)
    print(f"commit with busy threads in the leader's program, p50 ms: {statistics.median(inside):.1f}")
    print(f"commit beside a busy process, p50 ms: {statistics.median(beside):.1f}")
    print(f"ratio: {ratio(inside, beside)}")


def _commit_ms(db: dbapi.Connection, busy: subprocess.Popen[bytes]) -> float:
    _toggle(busy)
    times, end = [], time.monotonic() + _SECONDS
    while (began := time.monotonic()) < end:
        db.execute("INSERT INTO t VALUES (1)")
        times.append(time.monotonic() - began)
    _toggle(busy)
    return 1000 * statistics.median(times)


def _toggle(program: subprocess.Popen[bytes]) -> None:
    assert program.stdin is not None
    program.stdin.write(b"\n")
    _wait_for(program)


def _wait_for(program: subprocess.Popen[bytes]) -> None:
    assert program.stdout is not None
    program.stdout.readline()


if __name__ == "__main__":
    main()
