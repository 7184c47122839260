"""Copies backup files from a leaving unit to a unit that stays, over a connection between controllers.

Each file has its own connection, with the purpose "backup" (`dbaccessor.network.handshake`). The sender writes an
`Offer`. The receiver's `Reply` refuses the file, identifies the file that it already has under that name, or asks for
the content. It sends a second `Reply` once the content is on its disk. Each message is JSON, preceded by its length.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
import shutil
import struct
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from dbaccessor.network import dial
from dbaccessor.network.tls_stream import Stream
from dbaccessor.support import decoding, files, transports

log = logging.getLogger(__name__)

# On the database's disk, a file is refused unless this much space stays free, because the database stops if that disk
# fills up. The log needs room, and snapshots need it in proportion to the data, whose size the backup shows.
MIN_RESERVED_BYTES = 256 << 20
_RESERVED_COPIES: Final = 4
_PART_BYTES: Final = 1 << 20
_SILENCE_SECONDS: Final = 30.0
_LENGTH: Final = struct.Struct("<H")


class Offer(msgspec.Struct, frozen=True):
    name: str
    size: int


class Reply(msgspec.Struct, frozen=True):
    """`digest` is the SHA-256 of the receiver's file of that name, or "" if it has none yet."""

    refusal: str = ""
    digest: str = ""


class Refused(Exception):
    """The receiver works, but does not take this file."""


@dataclass(frozen=True)
class Receiver:
    """Stores offered files in `directory`, unless the name is taken.

    `is_member` is false once this unit has left. `on_stored` is called after each new file.
    """

    directory: Path
    state_dir: Path
    is_member: Callable[[], bool]
    on_stored: Callable[[], None]

    async def serve(self, stream: Stream) -> None:
        """Receive one file. Threads do the disk I/O, so that a slow backup disk cannot delay Raft's messages."""
        offer = await _read(stream.read_exactly, Offer)
        try:
            digest = await asyncio.to_thread(self._check, offer) or await self._store(stream, offer)
            # A unit lists the backups to hand over after it has left, so it may have missed this one.
            reply = Reply(digest=digest) if self.is_member() else Reply(refusal="it has left the cluster too")
        except (Refused, OSError) as error:
            log.warning("a leaving unit's backup %r was not stored: %s", offer.name, dial.describe(error))
            reply = Reply(refusal=dial.describe(error))
        await _in_time(stream.write(_encode(reply)))
        await stream.close_gracefully()

    def _check(self, offer: Offer) -> str | None:
        """Return the digest of the existing file with this name, or None if the file can be stored. Raises Refused."""
        if not offer.name.isprintable() or offer.name[:1] in ("", ".") or "/" in offer.name:
            raise Refused("the file name is not valid")
        if (path := self.directory / offer.name).exists():
            return _digest(path)
        needed_bytes = offer.size
        if self.directory.stat().st_dev == self.state_dir.stat().st_dev:
            needed_bytes += max(MIN_RESERVED_BYTES, _RESERVED_COPIES * offer.size)
        if shutil.disk_usage(self.directory).free < needed_bytes:
            raise Refused(f"it needs {(needed_bytes >> 20) + 1} MiB free in {self.directory}")
        return None

    async def _store(self, stream: Stream, offer: Offer) -> str:
        digest = hashlib.sha256()

        def append(part: bytes) -> None:
            digest.update(part)
            file.write(part)
            files.begin_writing(file.fileno())

        with contextlib.ExitStack() as stack:
            file = await asyncio.to_thread(stack.enter_context, files.replacing(self.directory / offer.name))
            await _in_time(stream.write(_encode(Reply())))
            for remaining_bytes in range(offer.size, 0, -_PART_BYTES):
                part = await _in_time(stream.read_exactly(min(remaining_bytes, _PART_BYTES)))
                await asyncio.to_thread(append, part)
            await asyncio.to_thread(stack.pop_all().close)
        log.info("stored a leaving unit's backup %s", offer.name)
        self.on_stored()
        return digest.hexdigest()


async def send(dialer: dial.Dialer, node_name: str, path: Path, name: str) -> None:
    """Return once this node's controller has a copy of the file under `name`. Raises Refused, OSError or EOFError."""
    reader, writer = await dialer.open_stream(node_name, "backup")
    try:
        writer.write(_encode(Offer(name, path.stat().st_size)))
        reply = await _read(reader.readexactly, Reply)
        is_needed = reply == Reply()
        digest = hashlib.sha256()
        with path.open("rb") as file:
            while not reply.refusal and (part := file.read(_PART_BYTES)):
                digest.update(part)
                if is_needed:
                    writer.write(part)
                    await _in_time(writer.drain())
        if is_needed:
            reply = await _read(reader.readexactly, Reply)
    finally:
        transports.abort(writer.transport)
    if reply.digest != digest.hexdigest():
        raise Refused(reply.refusal or "it has a different file with this name")


def _digest(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _encode(message: Offer | Reply) -> bytes:
    body = msgspec.json.encode(message)
    return _LENGTH.pack(len(body)) + body


async def _read[T](read_exactly: Callable[[int], Awaitable[bytes]], kind: type[T]) -> T:
    (length,) = _LENGTH.unpack(await _in_time(read_exactly(_LENGTH.size)))
    return decoding.from_json(await _in_time(read_exactly(length)), kind)


async def _in_time[T](step: Awaitable[T]) -> T:
    async with asyncio.timeout(_SILENCE_SECONDS):
        return await step
