"""Copies the wheels of all installed jobs from the database into this controller's `cache`, and deletes old ones.

Every controller unpacks every package, so that it can take a job over without delay.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

from controller.scheduler import store
from controller.scheduler.cache import Cache
from controller.scheduler.store import Package
from dbaccessor import errors
from dbaccessor.client.aio.database import Database

_RETRY_SECONDS: Final = 5.0


class Unpacker:
    """Fills the cache from the controller database. It calls `on_attempt` after each attempt to unpack a package.

    `problems` says why the last attempt has failed, by the package's digest.
    """

    def __init__(self, cache: Cache, database: Database, on_attempt: Callable[[], None]) -> None:
        self.problems: dict[str, str] = {}
        self._cache = cache
        self._database = database
        self._on_attempt = on_attempt
        self._retry_at = 0.0

    def find(self, digest: str) -> Path | None:
        """Return a package's directory, or None if it is not unpacked."""
        return self._cache.find(digest)

    async def unpack_missing(self, packages: Collection[Package]) -> None:
        for package in packages:
            digest = package.digest
            if self._cache.find(digest) is not None:
                continue
            if digest in self.problems and asyncio.get_running_loop().time() < self._retry_at:
                continue
            await self._unpack(package)
            self._on_attempt()

    async def delete_unused(self, digests_in_use: Collection[str]) -> None:
        with contextlib.suppress(OSError):  # The next call tries again.
            await self._cache.sweep(digests_in_use)

    async def _unpack(self, package: Package) -> None:
        async def fetch_wheels() -> list[bytes]:
            return [await store.WHEELS.content(self._database, wheel) for wheel in package.wheels]

        try:
            await self._cache.fill(package.digest, fetch_wheels)
            self.problems.pop(package.digest, None)
        except (errors.DbAccessorError, OSError) as error:
            self.problems[package.digest] = f"{package.wheel} cannot be unpacked: {error}"
            self._retry_at = asyncio.get_running_loop().time() + _RETRY_SECONDS
