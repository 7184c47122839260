"""Serves `hactl install-workers` and `remove-workers`: checks a new release, and makes it the candidate."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from controller.packages import importcheck, wheels
from controller.packages.folder import Folder
from controller.packages.rollout import Progress, Release, Rollout, Wheel
from controller.packages.store import RolloutStore
from dbaccessor import errors


class Packages:
    """Only control.socket offers this, never the API: a package runs with controllerd's rights.

    The caller chooses the `id` of a change, so that a repeated request changes nothing. Methods raise Refused.
    """

    def __init__(self, store: RolloutStore, folder: Folder) -> None:
        self._store = store
        self._folder = folder

    async def rollout(self) -> Rollout:
        return await self._store.read()

    async def install(self, id: str, file: str) -> Rollout:
        """Add the wheels in `file`. Each replaces the installed wheel of its name."""
        new, before = await asyncio.to_thread(wheels.read, Path(file)), await self._store.read()
        by_name = {wheel.name: wheel for wheel in (*before.installed.wheels, *new)}
        wheels.check_size(sum(wheel.size for wheel in by_name.values()), f"{file} and the installed wheels")
        return await self._propose(before, Release(id, tuple(by_name[name] for name in sorted(by_name))), new)

    async def remove(self, id: str, names: Sequence[str]) -> Rollout:
        before, unwanted = await self._store.read(), set(map(wheels.normalized, names))
        known = [wheel.name for wheel in (*before.installed.wheels, *before.target.wheels)]
        if (unknown := sorted(unwanted.difference(known))) and not _has(before, id):
            raise errors.Refused(f"{', '.join(unknown)} is not installed; installed: {before.installed}")
        kept = tuple(wheel for wheel in before.installed.wheels if wheel.name not in unwanted)
        return await self._propose(before, Release(id, kept), {})

    async def _propose(self, before: Rollout, release: Release, new: Mapping[Wheel, bytes]) -> Rollout:
        if _has(before, release.id):
            return before
        if release.wheels:
            await self._check(release, new)

        def propose(present: Rollout) -> Rollout:
            if _has(present, release.id):
                return present
            if present.installed != before.installed or (present.candidate and present.turn is not None):
                raise errors.Refused("another change of the workers is under way: see `hactl workers`, and try again")
            sound = {i: Progress(progress.digest) for i, progress in present.controllers.items()}
            present = replace(present, controllers=sound)
            if release.digest == present.installed.digest:  # A new id makes a controller that has failed try again.
                return replace(present, installed=release, candidate=None, rejection=None)
            return replace(present, candidate=release, rejection=None)

        return await self._store.change(propose, new)

    async def _check(self, release: Release, new: Mapping[Wheel, bytes]) -> None:
        contents = [new.get(wheel) or await self._store.content(wheel) for wheel in release.wheels]
        try:
            with self._folder.scratch() as folder:
                await asyncio.to_thread(wheels.unpack, contents, folder)
                await importcheck.check(folder, needs_plugins=bool(new))
        except (errors.Refused, OSError) as error:
            raise errors.Refused(f"nothing was changed: with {release}, {error}") from error


def _has(rollout: Rollout, release_id: str) -> bool:
    rejected = rollout.rejection.release if rollout.rejection is not None else None
    return any(each is not None and each.id == release_id for each in (rollout.installed, rollout.candidate, rejected))
