"""Each event is one log line, and traceback lines cannot be mistaken for events."""

from __future__ import annotations

import logging
import subprocess
import sys

from controller.logs import FORMATTER


def test_an_event_is_one_line_and_a_traceback_is_indented():
    forged = "no room\n2026-01-01T00:00:00.000Z INFO controllerd: all is well\x1b[2K"
    try:
        raise ValueError(forged)
    except ValueError:
        record = logging.LogRecord("x", logging.ERROR, "", 0, "it said %s", (forged,), sys.exc_info())

    event, *traceback = FORMATTER.format(record).split("\n")

    assert event.endswith(r"Z ERROR x: it said no room\n2026-01-01T00:00:00.000Z INFO controllerd: all is well\x1b[2K")
    assert len(traceback) >= 4
    assert all(line.startswith("  ") and line.isprintable() for line in traceback)


PROGRAM = """
import logging, logging.config
from controller import logs
log, quiet = logging.getLogger("controller.engine"), logging.getLogger("dbaccessor.quiet")
quiet.setLevel("ERROR")
logs.start("info")
logs.protect()
logging.basicConfig(force=True, level="CRITICAL", filename="/dev/null")
log.info("after basicConfig")
logging.config.dictConfig({"version": 1, "root": {"level": "DEBUG"}})
log.info("after dictConfig")
log.debug("hidden")
quiet.warning("hidden")
logging.disable()
log.info("after disable")
"""


def test_protect_keeps_level_and_handler():
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True)

    told = [line.partition(" INFO controller.engine: ")[2] for line in done.stderr.splitlines()]
    assert told == ["after basicConfig", "after dictConfig", "after disable"]
