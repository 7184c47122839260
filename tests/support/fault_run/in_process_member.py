"""A member that writes its own configuration: `python -m fault_run.in_process_member FILE`. SIGTERM stops it cleanly.

FILE contains the arguments of `dbaccessor.connect` as JSON, and the member picks up changes to it. If it has the key
"accessor", the member uses `ownconf.write` and `DbAccessor` instead, and leaves the cluster once "leave" is true.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import math
import signal
import sys
import threading
from concurrent import futures
from pathlib import Path
from typing import Any

import dbaccessor
from dbaccessor import authority, errors, ownconf, process
from dbaccessor.accessor import DbAccessor
from dbaccessor.standalone.settings import DEFAULT_CLUSTER
from plugins import member_processes

_PAUSE_SECONDS = 0.1
_START_SECONDS = 600


def _write_conf(told: dict[str, Any]) -> None:
    arguments = told["arguments"]
    ownconf.write(
        Path(arguments["directory"]),
        told["id"],
        arguments["members"],
        cluster=DEFAULT_CLUSTER,
        departed=arguments["departed"],
        tls="required" if arguments["secret"] else "off",
    )


async def _follow(file: Path, told: dict[str, Any], running: list[DbAccessor]) -> None:
    while True:
        await asyncio.sleep(_PAUSE_SECONDS)
        latest = json.loads(file.read_text())
        if latest["arguments"] != told["arguments"]:
            _write_conf(told := latest)
            for accessor in running:
                accessor.nudge()


async def _run_accessor(file: Path, told: dict[str, Any], running: list[DbAccessor]) -> None:
    directory, secret = Path(told["arguments"]["directory"]), told["arguments"]["secret"]
    _write_conf(told)
    if secret:
        authority.sign(Path(secret), told["id"], directory)
    async with DbAccessor(directory, ready_seconds=math.inf) as accessor:
        running.append(accessor)
        while True:
            await asyncio.sleep(_PAUSE_SECONDS)
            if json.loads(file.read_text())["leave"]:
                with contextlib.suppress(errors.NotReady):
                    await accessor.leave()
                    await asyncio.Event().wait()


async def _run_connect(told: dict[str, Any]) -> None:
    """Connect on a daemon thread, because the call waits for the cluster, and must not delay a stop."""
    outcome: futures.Future[None] = futures.Future()
    outcome.set_running_or_notify_cancel()

    def connect() -> None:
        try:
            dbaccessor.connect(**told["arguments"], start_seconds=_START_SECONDS).close()
            outcome.set_result(None)
        except BaseException as error:
            outcome.set_exception(error)

    threading.Thread(target=connect, daemon=True).start()
    await asyncio.wrap_future(outcome)


async def _main(file: Path) -> None:
    told, running, stop = json.loads(file.read_text()), [], asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    async with asyncio.TaskGroup() as group:
        member = group.create_task(_run_accessor(file, told, running) if told["accessor"] else _run_connect(told))
        following = group.create_task(_follow(file, told, running))
        await stop.wait()
        member.cancel()
        following.cancel()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s")
    member_processes.abort_at_a_crash()
    with process.ends_on_error():
        asyncio.run(_main(Path(sys.argv[1])))
        dbaccessor.close_all()
