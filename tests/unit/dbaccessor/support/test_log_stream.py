"""A daemon's stderr never blocks it, and loses lines only while the reader is stalled or gone."""

import logging
import re
import signal
import subprocess
import sys
import time

import pytest

from dbaccessor.support import log_stream
from injection.log_pipe import LogPipe
from system import preloaded

PREAMBLE = """
import logging, os, signal, sys, warnings
from dbaccessor.support import log_stream
warnings.filterwarnings("ignore", ".*multi-threaded", DeprecationWarning)
logging.basicConfig(handlers=[log_stream.start(logging.Formatter())])
def log(count, width=0):
    for number in range(count):
        logging.error("line %d%s", number, " " * width)
def pause():
    print(flush=True)
    input()
"""


@pytest.fixture
def log(tmp_path):
    with LogPipe(tmp_path / "log") as pipe:
        yield pipe


def start(log, program):
    with log.path.open("wb") as stderr:
        line, pipe = [sys.executable, "-c", PREAMBLE + program], subprocess.PIPE
        return subprocess.Popen(line, env=preloaded.environment(), stdin=pipe, stdout=pipe, stderr=stderr, bufsize=0)


def read_until(log, text):
    deadline = time.monotonic() + 30
    while text not in log.text():
        assert time.monotonic() < deadline, log.text()[-500:]
        time.sleep(0.01)
    return [line.strip() for line in log.text().splitlines()]


@pytest.mark.parametrize(
    ("program", "status"),
    [
        ("log(3000, 100)", 0),
        ("log(3000, 100); logging.shutdown(); os._exit(1)", 1),
        ("log_stream._WRITE_SECONDS = 30; log(30); os.kill(os.getpid(), signal.SIGKILL)", -signal.SIGKILL),
        ("os.wait() if os.fork() else (log(30), os._exit(0))", 0),
    ],
    ids=["exit", "immediate exit", "crash", "forked child"],
)
def test_reader_that_keeps_up_gets_every_line(log, program, status):
    count = int(re.search(r"log\((\d+)", program)[1])

    with start(log, program) as process:
        assert process.wait(30) == status

    assert read_until(log, f"line {count - 1}") == [f"line {number}" for number in range(count)]


@pytest.mark.parametrize("fault", [LogPipe.stalled, LogPipe.without_reader])
def test_each_line_is_written_or_counted_as_dropped(log, fault):
    with start(log, "pause(); log(2000, 1000); pause(); log(1); pause(); logging.error('end')") as process:
        process.stdout.readline()
        with fault(log):
            process.stdin.write(b"\n")
            process.stdout.readline()
        process.stdin.write(b"\n")
        read_until(log, "dropped")
        process.stdin.write(b"\n")
        assert process.wait(30) == 0

    *lines, _ = read_until(log, "end")
    dropped = sum(int(line.split()[0]) for line in lines if "dropped" in line)
    assert dropped > 900
    assert dropped + sum(line.startswith("line") for line in lines) == 2001


def test_process_prints_and_exits_although_the_reader_stays_stalled(log):
    program = "log_stream._EXIT_SECONDS = 0.1; log(3); print(1, flush=True); print(2, file=sys.stderr); sys.exit(7)"
    line = [sys.executable, "-c", PREAMBLE + program]

    with log.stalled(), log.path.open("wb") as output:
        done = subprocess.run(line, env=preloaded.environment(), stdout=output, stderr=output, timeout=30)

    assert done.returncode == 7


def test_stderr_that_the_program_has_replaced_is_left_alone(capsys):
    handler = log_stream.start(logging.Formatter("<%(message)s>"))

    handler.handle(logging.makeLogRecord({"msg": "line"}))

    assert capsys.readouterr().err == "<line>\n"
