"""Reads a member's data history for `export --at`, `hactl backup --at`, and both `timeline` commands."""

from __future__ import annotations

import contextlib
import datetime
import hashlib
import math
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec

from dbaccessor import __version__, errors
from dbaccessor.backup import archive, database_list, live_data, work_folder
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dqlite import native
from dbaccessor.member.history import moments, timeline
from dbaccessor.member.history.replay import Replay
from dbaccessor.standalone import paths
from dbaccessor.state import status_socket
from dbaccessor.state.reading import StateReader
from dbaccessor.status import Status
from dbaccessor.support import decoding
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text import standard_output, times
from dbaccessor.support.text.times import Point

_PART_BYTES = 4 << 20


def rebuild(directory: Path, database: str, at: str, work_dir: Path) -> tuple[dict[str, Path], Point]:
    """Write the database and the controller database into `work_dir`. Return their files, and their state's time."""
    requested = _parse_point(at)
    with _reading(directory, requested.time), contextlib.closing(Replay(directory, database, work_dir)) as replay:
        sampled = moments.choose(directory, requested.time)
        moment = moments.rewind(directory, sampled, requested.log_index) if requested.log_index else sampled
        if moment is None:
            raise moments.NotCovered(f"this member's history has no entry {requested.log_index} by that time")
        files = {CONTROLLER: replay.controller_file, database: replay.advance(moment)}
    for name, file in files.items():
        live_data.erase_deleted(name, file)
    return files, requested._replace(time=moment.existed_at(requested.time))


def write_backup(directory: Path, database: str, at: str, work_parent: Path, write: Callable[[bytes], object]) -> None:
    """Pass `write` a partial backup with the database, and the controller database, as they were at this time."""
    with work_folder.inside(work_parent) as work_dir:
        files, point = rebuild(directory, database, at, work_dir)
        if (identity := StateReader(directory).identity()) is None:
            raise errors.NotReady("this member is not in a cluster: try again once it has joined")
        entries = []
        for name, path in files.items():
            digest = hashlib.sha256()
            write(archive.header(name, size := path.stat().st_size))
            with path.open("rb") as file:
                while part := file.read(_PART_BYTES):
                    digest.update(part)
                    write(part)
            write(archive.padding(size))
            entries.append(archive.Entry(name=name, size=size, sha256=digest.hexdigest()))
        manifest = archive.Manifest(
            made=moments.show(point.time, datetime.UTC),
            version=__version__,
            dqlite_version=native.load().version,
            controller_id=identity.controller_id,
            cluster_uuid=identity.cluster_uuid,
            epoch=identity.epoch,
            databases=tuple(entries),
            left_out=database_list.missing(files[CONTROLLER], files) or msgspec.UNSET,
        )
        write(archive.ending(manifest))


def print_timeline(directory: Path, database: str, query: str | None, start: str | None, end: str | None) -> None:
    """Print the query's first row at up to 21 times between `start` and `end`."""
    if not query:
        raise errors.Refused("the query is missing: add one, such as 'SELECT count(*) FROM orders'")
    period = Point(0) if start is None else _parse_point(start), Point(math.inf) if end is None else _parse_point(end)
    with (
        _reading(directory, period[0].time),
        tempfile.TemporaryDirectory(prefix="dbaccessor-timeline-") as work_dir,
        contextlib.closing(Replay(directory, database, Path(work_dir))) as replay,
    ):
        for point, result in timeline.run(replay, directory, query, *period):
            standard_output.print_line(f"{moments.show_point(point):29}  {plain(result)}")
            standard_output.flush()


def _parse_point(text: str) -> Point:
    try:
        return times.parse_point(text)
    except times.BadTime as error:
        raise errors.Refused(str(error)) from None


@contextlib.contextmanager
def _reading(directory: Path, requested: float) -> Iterator[None]:
    """Check the directory. If its history lacks the time, add what the running member knows to the error."""
    if not directory.is_dir() or not paths.has_member(directory):
        raise errors.Refused(f"{directory} has no data history: specify a member's state directory")
    try:
        yield
    except moments.NotCovered as error:
        try:
            status = decoding.from_json(status_socket.ask(directory), Status)
        except (OSError, msgspec.DecodeError):
            raise error from None
        raise moments.with_advice(error, status, requested) from None
