"""Copies a member's snapshot and log while its node runs: for a joining node, and for a backup.

libdqlite sends a snapshot, or all entries that a follower lacks, in one message. It refuses messages of more than 500
MiB. So a joining node first copies the leader's files. Then libdqlite sends only what was written since.

| after the handshake, the sender writes | |
|---|---|
| a line with a number | about how many bytes follow |
| for each file, a line with its size and name, and its bytes | the newest snapshot, then the segments after it |
| an empty line | the end. Without it, the copy is not complete |

The receiver writes the copy to `dqlite.new/`, verifies it, and renames it to `dqlite/`. The copy includes the
transactions that commit during the transfer.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/member/test_joining_by_copy.py
Remove when: the library sends snapshots and logs in parts, and Dump does not block the node
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import ssl
from collections.abc import Awaitable, Callable, Iterable, Iterator
from pathlib import Path
from typing import IO

from dbaccessor.dqlite.raft import file_format, snapshot_file
from dbaccessor.dqlite.raft.file_format import Listing
from dbaccessor.support import files

# Copy the files only if they total at least this size, and leave smaller amounts to libdqlite's own replication. That
# may be too slow for larger amounts, because libdqlite gives up promoting a node to voter after 50 s.
MIN_BYTES = 64 << 20
_PART_BYTES = 1 << 20
_PART_SECONDS = 15.0
# A running node may rename its segments while we read them. Then we read them again, at most this many times.
_ATTEMPTS = 20


def copy(directory: Path, into: Path) -> None:
    """Copy the files of the node that runs in `directory` on this machine. Raises OSError."""
    for name, _, part in read(directory):
        with (into / name).open("ab") as file:
            file.write(part)


async def send(write: Callable[[bytes], Awaitable[None]], directory: Path) -> None:
    """Send the files of the node that runs in `directory`. Raises OSError."""
    await write(b"%d\n" % _total_bytes(directory))
    parts = read(directory)
    current_name = ""
    while (chunk := await asyncio.to_thread(next, parts, None)) is not None:
        name, size, part = chunk
        if name != current_name:
            await write(f"{size} {name}\n".encode())
        await write(part)
        current_name = name
    await write(b"\n")


def _total_bytes(directory: Path) -> int:
    listing = Listing.of(directory)
    state = snapshot_file.state_bytes(directory / listing.snapshots[0][3]) if listing.snapshots else 0
    return state + sum((directory / name).stat().st_size for name in _closed_after_snapshot(listing, listing))


def _closed_after_snapshot(listing: Listing, earlier: Listing) -> list[str]:
    """Return the closed segments with entries that are newer than the newest snapshot in `earlier`."""
    index = earlier.snapshots[0][1] if earlier.snapshots else 0
    return [name for _, last, name in listing.closed if last > index]


def read(directory: Path) -> Iterator[tuple[str, int, bytes]]:
    """Yield the files of a node in parts: (file name, file size, content). The node may run. Raises OSError."""
    first_listing = Listing.of(directory)
    open_files = dict[str, IO[bytes]]()
    copied_count = 0

    def hold_open(names: Iterable[str]) -> None:
        """Open these files now, so that they can be read even if the node deletes them."""
        for name in names:
            if name not in open_files:
                open_files[name] = stack.enter_context((directory / name).open("rb"))

    with contextlib.ExitStack() as stack:
        hold_open(name + suffix for *_, name in first_listing.snapshots[:1] for suffix in (file_format.META_SUFFIX, ""))
        while True:
            listing, open_segments = _open_segments(directory)
            hold_open(_closed_after_snapshot(listing, first_listing))
            if copied_count == len(open_files):
                break
            for name, file in [*open_files.items()][copied_count:]:
                size = os.fstat(file.fileno()).st_size
                while part := file.read(_PART_BYTES):
                    yield name, size, part
                    hold_open(_closed_after_snapshot(Listing.of(directory), first_listing))
                copied_count += 1
    yield from ((name, len(content), content) for name, content in open_segments if content)


def _open_segments(directory: Path) -> tuple[Listing, list[tuple[str, bytes]]]:
    """Return a listing of `directory`, and the name and content of each open raft segment in it.

    Entries in open segments carry no index, so a gap in the copy would go unnoticed. To avoid one, read the newest
    segment first: the node fills them in order, so the older ones are complete by then. Start again after a rename.
    """
    for _ in range(_ATTEMPTS):
        listing = Listing.of(directory)
        try:
            segments = [(name, (directory / name).read_bytes()) for _, name in reversed(listing.opened)]
        except FileNotFoundError:
            continue
        if Listing.of(directory) == listing:
            return listing, segments[::-1]
    raise OSError(f"the log in {directory} is changing too fast to be copied")


async def fetch(
    reader: asyncio.StreamReader,
    directory: Path,
    show: Callable[[int, int], None],
    *,
    min_bytes: int = 0,
    is_temporary: bool = False,
) -> bool:
    """Receive a member's files, and write them to `directory`. If there is less data than `min_bytes`, return False.

    `show` is called with the number of bytes received and expected. Raises OSError if the copy is not complete. A
    temporary copy is never synced, and need not reach the disk.
    """
    received_bytes = 0
    total_bytes = _parse_size(await _read_line(reader))
    if total_bytes < min_bytes:
        return False
    while line := await _read_line(reader):
        size, _, name = line.partition(" ")
        if not file_format.is_raft_file(name):
            raise ConnectionError(f"{name!r} is not a Raft data file")
        with (directory / name).open("xb", buffering=0) as file:
            for remaining_bytes in range(_parse_size(size), 0, -_PART_BYTES):
                part = await _read_with_timeout(reader.readexactly(min(remaining_bytes, _PART_BYTES)))
                await asyncio.to_thread(_append, file, part, is_temporary)
                received_bytes += len(part)
                show(received_bytes, max(received_bytes, total_bytes))
    return True


def _append(file: IO[bytes], part: bytes, is_temporary: bool) -> None:
    file.write(part)
    if not is_temporary:
        files.begin_writing(file.fileno())


async def _read_line(reader: asyncio.StreamReader) -> str:
    return (await _read_with_timeout(reader.readuntil(b"\n"))).decode("ascii", "replace").strip()


def _parse_size(text: str) -> int:
    if not text.isdecimal():
        raise ConnectionError(f"{text!r} is not a valid size")
    return int(text)


async def _read_with_timeout[T](reading: Awaitable[T]) -> T:
    try:
        async with asyncio.timeout(_PART_SECONDS):
            return await reading
    except TimeoutError as error:
        raise ConnectionResetError(f"no data received for {_PART_SECONDS:g} s") from error
    except (EOFError, ssl.SSLError) as error:
        raise ConnectionResetError("the connection was closed before the copy was complete") from error
