"""The `dbaccessor serve` command."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import logging
import math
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
from dbaccessor.support import log_stream, ticks
from dbaccessor.support.text import spelling

log = logging.getLogger(__name__)

_PAUSE_SECONDS: Final = 0.1
_READY_SECONDS: Final = 2.0
_REPLACE_SECONDS: Final = 1.0


def serve(options: argparse.Namespace) -> NoReturn:
    """Run a member in this process until it is told to stop. Raises Refused and OSError."""
    settings = serve_arguments.parse(options)
    assert settings.directory is not None
    databases = [" ".join(words) for words in spelling.groups(options.database)] or [options.database]
    for name in databases:
        namespaces.check_name(name)
    monitoring_options = monitoring.parse(options.metrics_listen, options.backup_interval_hours)
    to_stderr = log_stream.start(MemberFormatter("%(asctime)s %(levelname)s %(name)s: %(message)s"))
    to_stderr.setLevel(options.log_level)
    logging.basicConfig(handlers=[to_stderr])
    logging.getLogger("dbaccessor").setLevel(min(to_stderr.level, logging.INFO))
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: sys.exit(0))
    owner.become(settings.directory, [settings.secret] if settings.secret else [])
    settings.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    with contextlib.ExitStack() as locks:
        _lock_directory(settings.directory, locks)
        # Clients would attribute an old crash file to this member. If the disk is failing, the member must still start
        # and report it.
        with contextlib.suppress(OSError):
            (settings.directory / launcher.CRASH_FILE).unlink()
        asyncio.run(_run(settings, settings.directory, locks, databases, monitoring_options))


def _lock_directory(directory: Path, locks: contextlib.ExitStack) -> None:
    """Acquire both locks. Replace a member that a program started, and wait for one that runs inside a program."""
    deadline = time.monotonic() + _REPLACE_SECONDS
    while not _try_lock(directory, sockets.SERVE_LOCK, locks):
        if time.monotonic() > deadline:
            raise errors.Refused(f"another `dbaccessor serve` is already running in {directory}: stop it first")
        time.sleep(_PAUSE_SECONDS)
    warn_at: float | None = time.monotonic() + 10 * _REPLACE_SECONDS
    while not _try_lock(directory, sockets.LOCK, locks):
        for _ in member_client.tell(directory, Replace(), _REPLACE_SECONDS):
            pass
        if warn_at is not None and time.monotonic() > warn_at:
            log.warning(
                "another program is running the member in %s; this process will take over when that program exits",
                directory,
            )
            warn_at = None
        time.sleep(_PAUSE_SECONDS)


def _try_lock(directory: Path, name: str, locks: contextlib.ExitStack) -> bool:
    try:
        locks.enter_context(directory_lock.sole_owner(directory, name))
    except directory_lock.Owned:
        return False
    return True


async def _run(
    settings: Settings,
    directory: Path,
    locks: contextlib.ExitStack,
    databases: list[str],
    monitoring_options: monitoring.Monitoring | None,
) -> NoReturn:
    member = Member(settings, directory, None)
    member.also_waits_for = "the databases have not been created yet"
    member.creates = tuple(databases)

    async def companion() -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(_create_databases(member, settings, databases))
            group.create_task(_notify_systemd(member))
            if monitoring_options is not None:
                group.create_task(monitoring.serve(monitoring_options, member, directory))

    await member.run(locks, sockets.listen(directory, locks), udf_loader.FRAMEWORKS, companion)


async def _create_databases(member: Member, settings: Settings, names: list[str]) -> None:
    """Create the databases, because clients do not. Raises Refused."""
    while not member.has_served:  # noqa: ASYNC110
        await asyncio.sleep(_PAUSE_SECONDS)
    connector = settings.connector()
    with (
        contextlib.closing(AsyncLeaderCheck(connector)) as confirmer,
        contextlib.closing(Databases(connector, confirmer, defaultdict(Namespace))) as databases,
    ):
        while names:
            try:
                await creation.attempt(connector, databases, names[0], settings.count_members(), math.inf)
            except errors.NoDatabase as error:  # It was dropped, which must not keep the member from being ready.
                log.warning("%s; otherwise, remove it from --database", error)
            except errors.DbAccessorError as error:
                member.also_waits_for = f"the database {names[0]} has not been created yet: {error}"
                await asyncio.sleep(_PAUSE_SECONDS)
                continue
            names = names[1:]
            member.creates = tuple(names)
    member.also_waits_for = ""


async def _notify_systemd(member: Member) -> None:
    """Send the member's state to NOTIFY_SOCKET, as sd_notify(3) does."""
    if not (path := os.environ.get("NOTIFY_SOCKET")):
        return
    last_message = ""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as stream:
        stream.setblocking(False)
        while True:
            state = member.state()
            is_stopping = member.clients.must_stop.is_set()
            message = ""
            if is_stopping:
                message = "STOPPING=1\n"
            elif state.is_ready:
                message = "READY=1\n"
            message += f"STATUS={' '.join(state.waits_for.split()) or 'serving'}"
            with contextlib.suppress(OSError):
                if message != last_message:
                    stream.sendto(message.encode(errors="replace"), "\0" + path[1:] if path[0] == "@" else path)
                    last_message = message
            if is_stopping:
                return
            await ticks.next_tick(_READY_SECONDS if state.is_ready else _PAUSE_SECONDS, member.clients.must_stop)
