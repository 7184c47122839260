"""Replaces the pages of one database on the running cluster with those of a file, while the others serve.

One transaction switches from the old content to the new. It only commits if the leader's pages have the file's digest,
and pass the leader's own check. It also stores a new random *token*, from which a retry learns that it has committed.

An empty database can load a file of any size, because most pages are *staged* first. Each step appends them at their
final numbers, as leaves of the free list, whose content SQLite ignores. So the database remains valid and empty, and
snapshots, replicas and backups need no special case. The last transaction only writes the pages that were in use.

If a database has content, and the file does not fit in a transaction, the old content is saved and the database is
emptied first. From that commit until the switch, it has the marker of `replacement`, which keeps programs waiting.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import secrets
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.backup import archive, page_file, reindexing, replacement, sqlite_files, sqlite_header, work_folder
from dbaccessor.backup.archive import PAGE_BYTES, BadArchive, Manifest
from dbaccessor.backup.page_file import Identity, PageFile
from dbaccessor.backup.page_requests import REQUEST_PAGES, Target
from dbaccessor.backup.progress import Progress
from dbaccessor.client import retry
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.client.connectors import Connector
from dbaccessor.state import free_space
from dbaccessor.support import files

log = logging.getLogger(__name__)

# One trunk page of the free list can list this many leaves. Other databases wait for one such step at a time.
STEP_PAGES = 1000
_RETRY_SECONDS: Final = 120.0
# The leader counts its page cache against the transaction limit, including the overhead and the pages it has read. If
# its free memory sets the limit, that drops by a quarter as the cache grows.
_USABLE_SHARE: Final = 0.6
_RETRYABLE: Final = (errors.NotReady, errors.NotLeader, errors.Indefinite)


class Source:
    """A file to load, which is only used on its own thread. Use `open_source` to create one."""

    def __init__(self, file: PageFile, thread: ThreadPoolExecutor) -> None:
        self._file = file
        self._thread = thread

    async def call[*Arguments, T](self, method: Callable[[PageFile, *Arguments], T], *arguments: *Arguments) -> T:
        return await asyncio.wrap_future(self._thread.submit(method, self._file, *arguments))


@contextlib.asynccontextmanager
async def open_source(open_file: Callable[[], PageFile]) -> AsyncIterator[Source]:
    """Call `open_file` on a new thread, and yield its database."""
    thread = ThreadPoolExecutor(1)
    opening = thread.submit(open_file)
    try:
        yield Source(await asyncio.wrap_future(opening), thread)
    finally:
        # After a cancellation the thread may still be busy, and the event loop must not wait for it.
        thread.submit(lambda: opening.result().close())
        thread.shutdown(wait=False)


@contextlib.asynccontextmanager
async def open_backup(file: Path, name: str) -> AsyncIterator[tuple[Manifest, Source]]:
    """Verify the database `name` in the backup `file`, and yield it with the manifest. Raises Refused."""
    manifests = []

    def open_file() -> PageFile:
        try:
            # Delete the directory while the file is open, so that nothing is left behind if the process is killed.
            with archive.scratch_folder() as folder:
                manifest, paths = archive.unpack(file, Path(folder), only=name, skims=True)
                manifests.append(manifest)
                if name not in paths:
                    raise BadArchive(f"{file} has no database {name}; it contains {', '.join(paths)}")
                if not paths[name].stat().st_size:
                    raise BadArchive(f"the database {name} is empty in {file}: choose another backup")
                archive.check_database(name, paths[name])
                for warning in reindexing.for_members(name, sqlite_files.compact(name, paths[name])):
                    log.warning("%s: %s", name, warning)
                return PageFile(paths[name])
        except BadArchive as error:
            raise errors.Refused(str(error)) from error
        except OSError as error:
            raise errors.Refused(f"{file} cannot be unpacked: {error.strerror or error}") from error

    async with open_source(open_file) as source:
        yield manifests[0], source


async def require_support(connector: Connector) -> None:
    """Raise Refused if the leader cannot load pages."""
    await is_empty(connector, CONTROLLER)


async def is_empty(connector: Connector, name: str) -> bool:
    """Return whether the database is empty. Raises Refused if the leader cannot load pages."""
    return await _read(connector, name, Target.is_empty)


async def measure(connector: Connector, name: str) -> int:
    """Return the database's size in bytes, including staged pages. This also works while it is being replaced."""
    return await _read(connector, name, Target.count_pages) * PAGE_BYTES


async def _read[T](connector: Connector, name: str, read: Callable[[Target], Awaitable[T]]) -> T:
    deadline = asyncio.get_running_loop().time() + _RETRY_SECONDS

    async def attempt() -> T:
        with contextlib.closing(Target(connector, name)) as target:
            await target.connect()
            return await read(target)

    return await retry.Retries(deadline, retry_on=_RETRYABLE).run(attempt)


class Load:
    """One attempt to load the database `name`, while it has this incarnation. Its methods raise DbAccessorError.

    The database must be empty, unless `old_copy` is given. Its former content is then saved in that file, if it has
    any. Without an `incarnation`, the load accepts the one that it finds first.
    """

    def __init__(
        self,
        connector: Connector,
        name: str,
        incarnation: str | None = None,
        *,
        old_copy: Path | None = None,
        progress: Progress | None = None,
    ) -> None:
        self._connector = connector
        self._target = Target(connector, name)
        self._name = name
        self._incarnation = incarnation
        self._old_copy = old_copy
        self._progress = progress or Progress()
        self._tokens: list[int] = []  # Those that the database has had during this load, the present one last.
        self._has_staged_pages = False
        self._needs_marker = False

    async def run(self, source: Source) -> None:
        with contextlib.closing(self._target):
            page_count = await source.call(PageFile.count_pages)
            is_empty = await self._transact(self._target.is_empty)
            max_bytes = _USABLE_SHARE * await self._transact(self._target.read_transaction_limit)
            if is_empty and page_count > STEP_PAGES:
                self._needs_marker = replacement.is_marked(await self._transact(self._read_first_page))
                await self._stage_and_switch(source)
            elif self._old_copy is not None and page_count * PAGE_BYTES > max_bytes:
                self._progress.set("checking the members' versions")
                await replacement.require_support(self._connector)
                self._needs_marker = True
                await self._stage_and_switch(source, self._old_copy)
            else:
                await self._replace(source, self._old_copy)

    async def discard(self) -> None:
        """Free the pages that a failed `run` has staged. Raises Refused if the database is no longer empty."""
        if self._has_staged_pages:
            with contextlib.closing(self._target):
                await self._empty()

    async def _empty(self, old_copy: Path | None = None) -> int:
        """Leave only our internal tables, without free pages. Return the page count."""
        async with open_source(functools.partial(PageFile.empty, is_marked=self._needs_marker)) as empty:
            await self._replace(empty, old_copy)
            return await empty.call(PageFile.count_pages)

    async def _replace(self, source: Source, old_copy: Path | None = None) -> None:
        """Replace all pages in one transaction."""
        token = secrets.randbits(63)

        async def replace() -> None:
            if old_copy is None:
                await self._require_empty()
            page_count = await source.call(PageFile.adopt, await self._read_identity(token))
            if old_copy is not None and not await self._target.is_empty():
                await self._save(old_copy)
            await self._switch(source, page_file.split(range(1, page_count + 1), STEP_PAGES))

        await self._transact_once(replace, token)

    async def _stage_and_switch(self, source: Source, old_copy: Path | None = None) -> None:
        # Even an empty database may have any number of free pages, for example those of an interrupted import.
        used_pages = await self._empty(old_copy)
        self._has_staged_pages = True
        token = secrets.randbits(63)
        # Later marks are lost, but while the database is empty, their transactions have changed no rows.
        identity = await self._transact(functools.partial(self._read_identity, token))
        page_count = await source.call(PageFile.adopt, identity)
        steps = [
            pages[max(0, used_pages + 1 - pages.start) :]
            for pages in page_file.split(range(1, page_count + 1), STEP_PAGES)
            if pages[-1] > used_pages
        ]
        for pages in steps:
            self._progress.set("loading", pages.start * PAGE_BYTES, page_count * PAGE_BYTES)
            await self._transact(functools.partial(self._stage, pages, await source.call(PageFile.read, pages)))

        async def switch() -> None:
            await self._require_empty()
            if await self._target.count_pages() < page_count:
                raise self._outdated_leader()
            await self._switch(source, [range(1, used_pages + 1), *(pages[:1] for pages in steps)])

        await self._transact_once(switch, token)

    async def _stage(self, pages: range, content: bytes) -> None:
        """Append the pages to the free list, unless an earlier attempt has. The first one becomes their trunk."""
        await self._require_empty()
        page_count = await self._target.count_pages()
        if page_count < pages.start - 1:
            raise self._outdated_leader()
        if page_count < pages[-1]:
            first_page, trunk = sqlite_header.add_free_pages(await self._read_first_page(), pages)
            await self._target.write(pages.start, trunk + content[PAGE_BYTES:])
            await self._target.write(1, first_page)

    async def _switch(self, source: Source, missing: Iterable[range]) -> None:
        """Write the missing pages, and raise Refused unless the database then equals the file."""
        self._progress.set("verifying the database")
        for pages in missing:
            await self._target.write(pages.start, await source.call(PageFile.read, pages))
        digest = await self._target.finish(await source.call(PageFile.count_pages))
        if digest != await source.call(PageFile.digest):
            raise errors.Refused(
                f"the leader's copy of {self._name} differs from the file, so it was not used: stop any program that"
                " writes to this database, and try again"
            )

    async def _save(self, path: Path) -> None:
        """Write the database to a file. It has every commit, because this transaction holds the write lock."""
        # An earlier attempt may have committed elsewhere, and its file must not be overwritten with older content.
        await self._target.confirm_leader()
        page_count = await self._target.count_pages()
        try:
            path.parent.mkdir(mode=0o700, exist_ok=True)
            files.sync(path.parent.parent)
            if shutil.disk_usage(path.parent).free < (needed_bytes := page_count * PAGE_BYTES + free_space.MIN_BYTES):
                raise errors.Refused(
                    f"saving the old content of {self._name} needs {needed_bytes >> 20} MiB in {path.parent}: free up"
                    " space there"
                )
            with work_folder.inside(path.parent) as folder, files.replacing(path, temporary=folder / path.name) as file:
                for pages in page_file.split(range(1, page_count + 1), REQUEST_PAGES):
                    self._progress.set("saving the old content", pages.start * PAGE_BYTES, page_count * PAGE_BYTES)
                    file.write(await self._target.read(pages))
        except OSError as error:
            raise errors.Refused(f"the old content of {self._name} cannot be saved in {path}: {error}") from error

    async def _read_first_page(self) -> bytes:
        return await self._target.read(range(1, 2))

    async def _read_identity(self, token: int) -> Identity:
        assert self._incarnation is not None
        return Identity(self._incarnation, token, await self._target.dump_marks())

    async def _require_empty(self) -> None:
        if not await self._target.is_empty():
            raise errors.Refused(
                f"a program has written to the database {self._name}, so it was not replaced: stop that program, and"
                " add --replace"
            )

    def _outdated_leader(self) -> errors.NotReady:
        return errors.NotReady(f"the leader lacks committed pages of {self._name}, and may have been replaced")

    async def _transact_once(self, step: Callable[[], Awaitable[None]], token: int) -> None:
        """Commit `step`, which stores `token`, exactly once. A second commit would erase the writes that follow it."""

        async def attempt(identity: Identity) -> None:
            if identity.token != token:
                self._check_token(identity.token)
                await step()

        await self._retry(attempt)
        self._tokens.append(token)

    async def _transact[T](self, step: Callable[[], Awaitable[T]]) -> T:
        """Commit the idempotent `step`."""

        async def attempt(identity: Identity) -> T:
            self._check_token(identity.token)
            return await step()

        return await self._retry(attempt)

    def _check_token(self, token: int) -> None:
        self._tokens = self._tokens or [token]
        if token not in self._tokens:
            raise errors.Refused(f"another import has taken over the database {self._name}")
        if token != self._tokens[-1]:
            raise self._outdated_leader()

    async def _retry[T](self, step: Callable[[Identity], Awaitable[T]]) -> T:
        """Run `step` in a transaction, and again after a transient error."""
        deadline = asyncio.get_running_loop().time() + _RETRY_SECONDS

        async def attempt() -> T:
            try:
                await self._target.connect()
                identity = await self._target.lock()
                self._incarnation = self._incarnation or identity.incarnation
                if identity.incarnation != self._incarnation:
                    raise errors.Refused(f"another import or a program has taken over the database {self._name}")
                result = await step(identity)
                await self._target.commit()
            except errors.DbAccessorError:
                self._target.close()
                raise
            return result

        return await retry.Retries(deadline, retry_on=_RETRYABLE).run(attempt)
