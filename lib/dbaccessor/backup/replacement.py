"""Marks a database whose old content is gone while `loading` has not yet loaded the new, so that nothing uses it.

The *marker* is in the reserved bytes of the header, so it is set and cleared in the same commit as the content. The
leader refuses statements on such a database (engine/src/page_copy.c), replicas make it unreadable, and backups and the
data history refuse to copy it.
"""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.connectors import Connector
from dbaccessor.network.dial import DialError
from dbaccessor.support import compatible_versions

MARKER: Final = b"dbaccessor replacing"
_MARKER_BYTES: Final = slice(72, 92)
_SCHEMA_PAGE_TYPE: Final = 100
_FIRST_VERSION: Final = "0.12.0"
_WAIT_SECONDS: Final = 30.0

type _Page = bytes | memoryview


def is_marked(first_page: _Page) -> bool:
    return first_page[_MARKER_BYTES] == MARKER


def with_marker(content: bytes, is_set: bool) -> bytes:
    """Return the beginning of a file, with or without the marker."""
    marker = MARKER if is_set else bytes(len(MARKER))
    return content[: _MARKER_BYTES.start] + marker + content[_MARKER_BYTES.stop :]


def for_replica(first_page: _Page) -> _Page:
    """Return the page as a replica stores it. With the marker, SQLite can read no table, so programs ask the leader."""
    if not is_marked(first_page):
        return first_page
    return bytes(first_page[:_SCHEMA_PAGE_TYPE]) + b"\0" + first_page[_SCHEMA_PAGE_TYPE + 1 :]


def is_file_marked(path: Path) -> bool:
    with path.open("rb") as file:
        return is_marked(file.read(_MARKER_BYTES.stop))


def unfinished(name: str) -> str:
    """Explain why a marked database cannot be used."""
    return (
        f"the database {name} is being replaced: if its `dbaccessor import --replace` or restore is no longer running,"
        " repeat it, either with the same file or with the old content that it has saved"
    )


async def require_support(connector: Connector) -> None:
    """Raise Refused if a member would ignore the marker, and NotReady if one does not report its version."""
    deadline = asyncio.get_running_loop().time() + _WAIT_SECONDS
    rule = f"a file of this size can only replace a database while every member runs {_FIRST_VERSION} or later"

    async def attempt() -> None:
        with contextlib.closing(await connector.to_leader(deadline=deadline)) as leader:
            members = await leader.cluster(deadline_seconds=retry.left(deadline))
        for member in members:
            try:
                answer = await connector.dialer.ask(address := connector.dialer.address_of(member.name))
            except DialError as error:
                raise errors.NotReady(f"{rule}: {error}; start or remove that member") from error
            if not answer.version:
                raise errors.NotReady(f"{rule}: the member at {address} is still starting")
            if not compatible_versions.is_supported(answer.version, _FIRST_VERSION):
                raise errors.Refused(f"{rule}, but {address} runs {answer.version}: finish upgrading all members")

    await retry.Retries(deadline).run(attempt)
