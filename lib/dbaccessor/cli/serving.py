"""`dbaccessor serve`."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import logging
import os
import signal
import socket
import sys
import time
from collections import defaultdict
from pathlib import Path
from typing import Final, NoReturn

from dbaccessor import errors
from dbaccessor.cli import monitoring, serve_arguments
from dbaccessor.client.aio import namespaces
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.namespaces import Databases
from dbaccessor.client.instruments import Namespace
from dbaccessor.dqlite import udf_loader
from dbaccessor.embedded import launcher
from dbaccessor.standalone import member_client, sockets
from dbaccessor.standalone.messages import Replace
from dbaccessor.standalone.process import owner
from dbaccessor.standalone.process.log_format import MemberFormatter
from dbaccessor.standalone.process.member import Member
from dbaccessor.standalone.program import creation
from dbaccessor.standalone.settings import Settings
from dbaccessor.state import directory_lock
from dbaccessor.support import ticks
from dbaccessor.support.text import spelling

log = logging.getLogger(__name__)

_PAUSE_SECONDS: Final = 0.1
_READY_SECONDS: Final = 2.0
_REPLACE_SECONDS: Final = 1.0


def serve(options: argparse.Namespace) -> NoReturn:
    """Run a member in this process until it is told to stop. Raises Refused and OSError."""
    parsed = serve_arguments.parse(options)
    assert parsed.directory is not None
    databases = [" ".join(words) for words in spelling.groups(options.database)] or [options.database]
    for name in databases:
        namespaces.check_name(name)
    monitored = monitoring.parse(options.metrics_listen, options.backup_interval_hours)
    to_stderr = logging.StreamHandler()
    to_stderr.setLevel(options.log_level)
    to_stderr.setFormatter(MemberFormatter("%(asctime)s %(levelname)s %(name)s: %(message)s"))
    logging.basicConfig(handlers=[to_stderr])
    logging.getLogger("dbaccessor").setLevel(min(to_stderr.level, logging.INFO))
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: sys.exit(0))
    owner.become(parsed.directory, [parsed.secret] if parsed.secret else [])
    parsed.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    with contextlib.ExitStack() as locks:
        _take_directory(parsed.directory, locks)
        # Clients would take this file for this member's. If the disk fails, the member must still start, and say so.
        with contextlib.suppress(OSError):
            (parsed.directory / launcher.CRASH_FILE).unlink()
        asyncio.run(_run(parsed, parsed.directory, locks, databases, monitored))


def _take_directory(directory: Path, locks: contextlib.ExitStack) -> None:
    """Take both locks. Replace a member that a program has started, and wait for one that runs inside a program."""
    deadline = time.monotonic() + _REPLACE_SECONDS
    while not _take(directory, sockets.SERVE_LOCK, locks):
        if time.monotonic() > deadline:
            raise errors.Refused(f"another `dbaccessor serve` is already running in {directory}: stop it first")
        time.sleep(_PAUSE_SECONDS)
    warn_at: float | None = time.monotonic() + 10 * _REPLACE_SECONDS
    while not _take(directory, sockets.LOCK, locks):
        for _ in member_client.tell(directory, Replace(), _REPLACE_SECONDS):
            pass
        if warn_at is not None and time.monotonic() > warn_at:
            log.warning(
                "another program is running the member in %s; this process will take over when that program exits",
                directory,
            )
            warn_at = None
        time.sleep(_PAUSE_SECONDS)


def _take(directory: Path, name: str, locks: contextlib.ExitStack) -> bool:
    try:
        locks.enter_context(directory_lock.sole_owner(directory, name))
    except directory_lock.Owned:
        return False
    return True


async def _run(
    parsed: Settings,
    directory: Path,
    locks: contextlib.ExitStack,
    databases: list[str],
    monitored: monitoring.Monitoring | None,
) -> NoReturn:
    member = Member(parsed, directory, None)
    member.also_waits_for = "the databases have not been created yet"
    member.creates = tuple(databases)

    async def companion() -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(_create(member, parsed, databases))
            group.create_task(_tell_systemd(member))
            if monitored is not None:
                group.create_task(monitoring.serve(monitored, member, directory))

    await member.run(locks, sockets.listen(directory, locks), udf_loader.FRAMEWORKS, companion)


async def _create(member: Member, parsed: Settings, names: list[str]) -> None:
    """Create the databases, because a client does not. Raises Refused."""
    while not member.has_served:  # noqa: ASYNC110
        await asyncio.sleep(_PAUSE_SECONDS)
    connector = parsed.connector()
    loop = asyncio.get_running_loop()
    with (
        contextlib.closing(AsyncLeaderCheck(connector)) as confirmer,
        contextlib.closing(Databases(connector, confirmer, defaultdict(Namespace))) as databases,
    ):
        while names:
            try:
                deadline = loop.time() + creation.ATTEMPT_SECONDS
                await creation.attempt(connector, databases, names[0], parsed.count_members(), deadline)
                names = names[1:]
                member.creates = tuple(names)
            except errors.DbAccessorError as error:
                member.also_waits_for = f"the database {names[0]} has not been created yet: {error}"
                await asyncio.sleep(_PAUSE_SECONDS)
    member.also_waits_for = ""


async def _tell_systemd(member: Member) -> None:
    """Send the member's state to NOTIFY_SOCKET, as sd_notify(3) does."""
    if not (path := os.environ.get("NOTIFY_SOCKET")):
        return
    told = ""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as stream:
        stream.setblocking(False)
        while True:
            state = member.state()
            stops = member.clients.must_stop.is_set()
            news = ""
            if stops:
                news = "STOPPING=1\n"
            elif state.is_ready:
                news = "READY=1\n"
            news += f"STATUS={' '.join(state.waits_for.split()) or 'serving'}"
            with contextlib.suppress(OSError):
                if news != told:
                    stream.sendto(news.encode(errors="replace"), "\0" + path[1:] if path[0] == "@" else path)
                    told = news
            if stops:
                return
            await ticks.next_tick(_READY_SECONDS if state.is_ready else _PAUSE_SECONDS, member.clients.must_stop)
