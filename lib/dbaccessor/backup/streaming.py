"""Streams a running cluster's databases as one archive, as of a single point in time after the request."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import hashlib
import secrets
import shutil
import sqlite3
import tempfile
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import IO

import msgspec

from dbaccessor import errors
from dbaccessor.backup import archive, compaction, live_data, log_content, new_file, replacement
from dbaccessor.backup.archive import BadArchive, Entry, Manifest
from dbaccessor.backup.log_content import Content
from dbaccessor.backup.progress import Progress
from dbaccessor.client import retry
from dbaccessor.client.aio.database import Connector
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.workarounds import data_copy
from dbaccessor.network.dial import Dialer
from dbaccessor.sql import statements

_MARK_SECONDS = 10.0
_MAX_RETRIES = 2
_CHUNK_BYTES = 4 << 20  # Large, because each chunk switches threads twice and may wait for a busy event loop each time.


async def stream(
    connector: Connector,
    dialer: Dialer,
    local_data: Path,
    wanted: Sequence[str],
    listed: Collection[str],
    manifest: Manifest,
    progress: Progress | None = None,
) -> AsyncIterator[bytes]:
    """Yield the archive part by part. Always close the iterator, even after an error. Raises DbAccessorError.

    `local_data` is the data directory of this controller, which may be the leader. If `wanted` is empty, the archive
    has all databases (see `live_data.databases`). If one has no content yet, its file in the archive is empty. The
    remaining fields of `manifest` are filled in here.
    """
    progress = progress or Progress()
    with _temporary_directory() as folder:
        content = await _capture_with_retries(connector, dialer, local_data, folder, progress)
        with _refusing_damage("the cluster's data"):
            paths = await asyncio.to_thread(live_data.databases, content.databases, listed)
        wanted = wanted or tuple(paths)
        _check_databases(wanted, paths)
        entries: list[Entry] = []
        for name in wanted:
            path = paths[name] or folder / "empty"
            path.touch()
            progress.set(f"erasing deleted data from the copy of {name}")
            with _refusing_damage(name):
                await asyncio.to_thread(compaction.compact_if_sparse, name, path)
                await asyncio.to_thread(live_data.erase_deleted, name, path)
            size = path.stat().st_size
            digest = hashlib.sha256()
            yield archive.header(name, size)
            with path.open("rb") as file:
                while part := await asyncio.to_thread(_read_part, file, digest.update):
                    progress.set(f"writing {name}", file.tell(), size)
                    yield part
            yield archive.padding(size)
            entries.append(Entry(name=name, size=size, sha256=digest.hexdigest(), patches=_last_patch_number(path)))
        progress.set("checking the backup")
        left_out = tuple(name for name in paths if name not in wanted) or msgspec.UNSET
        completed = msgspec.structs.replace(manifest, index=content.index, databases=tuple(entries), left_out=left_out)
        yield archive.ending(completed)


def _check_databases(wanted: Sequence[str], existing: Mapping[str, Path | None]) -> None:
    for name in wanted:
        if name not in existing:
            raise errors.NoDatabase(f"there is no database {name}; available databases: {', '.join(existing)}")
        if (path := existing[name]) is not None and replacement.is_file_marked(path):
            raise errors.NotReady(replacement.unfinished(name))
        if not statements.is_database_name(name):
            raise errors.Refused(
                f"database {name!r} cannot be backed up because its name is invalid: use the client that created it to"
                " move its tables to another database"
            )


@contextlib.contextmanager
def _refusing_damage(subject: str) -> Iterator[None]:
    try:
        yield
    except (sqlite3.Error, UnicodeError, BadArchive) as error:
        raise errors.Refused(f"{subject} cannot be backed up: {archive.explained(error)}") from error


def _read_part(file: IO[bytes], add_to_digest: Callable[[bytes], None]) -> bytes:
    add_to_digest(part := file.read(_CHUNK_BYTES))
    return part


async def to_file(file: Path, parts: AsyncIterator[bytes]) -> Manifest:
    """Write the archive to `file` and return its manifest. An existing file is only replaced by a verified one.

    Raises OSError, BadArchive, or what reading `parts` raises.
    """
    with new_file.replacing(file) as out:
        with ThreadPoolExecutor(1) as thread:  # Write one part while the next is being read and hashed.
            writing = thread.submit(out.append, b"")
            async for part in parts:
                await asyncio.wrap_future(writing)
                writing = thread.submit(out.append, part)
            await asyncio.wrap_future(writing)
        return await asyncio.to_thread(out.finish)


async def _capture_with_retries(
    connector: Connector, dialer: Dialer, local_data: Path, folder: Path, progress: Progress
) -> Content:
    for _ in range(_MAX_RETRIES):
        with contextlib.suppress(log_content.MarkMissing):
            return await _capture(connector, dialer, local_data, folder, progress)
        for file in folder.iterdir():
            await asyncio.to_thread(file.unlink)
    return await _capture(connector, dialer, local_data, folder, progress)


async def _capture(connector: Connector, dialer: Dialer, local_data: Path, folder: Path, progress: Progress) -> Content:
    """Write the current state of all the cluster's databases to `folder`. Raises DbAccessorError or OSError.

    First, a transaction marks the end of the backup in the leader's log. Then the leader's files are copied and read.
    We avoid libdqlite's Dump request, because it blocks the node for a second per GB, and fails above 2 GB.
    """
    mark = secrets.randbelow(2**31 - 1) + 1
    deadline = asyncio.get_running_loop().time() + _MARK_SECONDS

    async def set_mark() -> str:
        connection = await connector.to_leader(deadline=deadline)
        async with connection:
            await connection.open_database(CONTROLLER, deadline_seconds=retry.left(deadline))
            await connection.set_application_id(mark, deadline_seconds=retry.left(deadline))
            leader_info = await connection.leader(deadline_seconds=retry.left(deadline))
        if leader_info is None:
            raise errors.NotReady("the leader has just stepped down")
        return leader_info[1]

    leader = await retry.run_idempotent(lambda: retry.Retries(deadline).run(set_mark), deadline)
    log_copy = folder / "log"
    log_copy.mkdir()
    if leader == dialer.caller.name:
        await asyncio.to_thread(data_copy.copy, local_data, log_copy)
    else:
        try:
            reader, writer = await dialer.open_stream(leader, "copy")
            try:
                report_progress = functools.partial(progress.set, "copying from the leader")
                await data_copy.fetch(reader, log_copy, report_progress, is_temporary=True)
            finally:
                writer.transport.abort()
        except ConnectionError as error:
            raise errors.NotReady(f"cannot copy the leader's data: {error}") from error
    progress.set("reading the raft log")
    return await asyncio.to_thread(_replay_log, log_copy, folder, mark)


def _replay_log(log_copy: Path, folder: Path, mark: int) -> Content:
    disk_log.cut(log_copy)
    try:
        return log_content.write_marked(log_copy, folder, mark)
    except ValueError as error:
        raise errors.NotReady(f"the copy of the leader's data is damaged: {error}") from error
    finally:
        shutil.rmtree(log_copy)


def _last_patch_number(path: Path) -> int | None:
    """Return the number of the last schema patch, None if there is none."""
    with contextlib.closing(archive.open_database(path)) as database, contextlib.suppress(sqlite3.Error):
        (value,) = database.execute("SELECT max(number) FROM schema_patch").fetchone()
        return value if isinstance(value, int) else None
    return None


@contextlib.contextmanager
def _temporary_directory() -> Iterator[Path]:
    """Yield a temporary directory, and convert any OSError, such as a full disk, to NotReady."""
    try:
        with tempfile.TemporaryDirectory(prefix="ha-controller-backup-") as name:
            yield Path(name)
    except OSError as error:
        raise errors.NotReady(
            f"the temporary directory ({tempfile.tempdir or 'there is none'}) cannot store a copy of the databases:"
            f" {error.strerror or error}; free up space there, or set TMPDIR to another directory"
        ) from error
