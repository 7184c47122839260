"""Serves the metrics and the liveness probe for `dbaccessor serve`."""

from __future__ import annotations

import asyncio
import contextlib
import datetime
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from dbaccessor import errors
from dbaccessor.member.reporting import metrics, metrics_http
from dbaccessor.standalone.process.member import Member
from dbaccessor.state import backup_times
from dbaccessor.state.backup_times import BackupTimes
from dbaccessor.support.text import host_port, spelling

_DEFAULT_PORT: Final = 17667
_MAX_INTERVAL_HOURS: Final = 366 * 24


@dataclass(frozen=True)
class Monitoring:
    """Where to serve the metrics, and the expected backup interval. If `host` is None, listen on all addresses."""

    host: str | None
    port: int
    backup_interval: datetime.timedelta | None


def parse(listen: str | None, backup_interval_hours: int | None) -> Monitoring | None:
    """Parse the two monitoring options. Return None if metrics are disabled. Raises Refused."""
    interval = None
    if backup_interval_hours is not None:
        if not 1 <= backup_interval_hours <= _MAX_INTERVAL_HOURS:
            raise errors.Refused(f"--backup-interval-hours must be a whole number from 1 to {_MAX_INTERVAL_HOURS}")
        interval = datetime.timedelta(hours=backup_interval_hours)
    if not (listen := spelling.clean(listen or "")):
        if interval is not None:
            raise errors.Refused(
                "--backup-interval-hours only sets a metric and does not make backups: add --metrics-listen"
            )
        return None
    is_only_port = listen.startswith(":") and listen[1:].isdigit()
    try:
        endpoint = host_port.parse(f"0.0.0.0{listen}" if is_only_port else listen)
    except host_port.BadAddress as error:
        raise errors.Refused(f"--metrics-listen must be HOST[:PORT], such as 127.0.0.1:17667: {error}") from None
    return Monitoring(None if is_only_port else endpoint.host, endpoint.port or _DEFAULT_PORT, interval)


async def serve(wanted: Monitoring, member: Member, directory: Path) -> None:
    """Serve until cancelled, even while the member is waiting for its cluster. Raises Refused."""

    async def page() -> tuple[str, bytes]:
        times = await asyncio.to_thread(expected_backups, directory, wanted.backup_interval)
        return metrics.CONTENT_TYPE, member.metrics((*metrics.backup_metrics(times), *metrics.process_metrics()))

    try:
        async with metrics_http.serving([wanted.host] if wanted.host else None, wanted.port, page):
            await asyncio.Event().wait()
    except OSError as error:
        raise errors.Refused(
            f"cannot serve metrics on {wanted.host or 'every address'}, port {wanted.port}: {error.strerror or error};"
            " set --metrics-listen to an address of this machine and a free port"
        ) from error


def expected_backups(directory: Path, interval: datetime.timedelta | None) -> BackupTimes:
    """Return when the last backup was made here, and when the next is due.

    The first backup is due one interval after the first call. That time is stored, so that restarts do not postpone it.
    """
    times = backup_times.read(directory)
    if interval is None:
        return BackupTimes(times.last)
    if times.last is not None:
        return BackupTimes(times.last, times.last + interval)
    calendar = f"every {interval}"
    latest = datetime.datetime.now(datetime.UTC) + interval
    # A later due time was written by a clock that was ahead, and would silence the alert for the whole cluster.
    if times.calendar != calendar or times.due is None or times.due > latest:
        times = msgspec.structs.replace(times, due=latest, calendar=calendar)
        with contextlib.suppress(OSError):  # A member with a full disk needs its metrics most.
            backup_times.write(directory, times)
    return times
