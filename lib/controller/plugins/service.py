"""Serves `hactl install-workers` and `remove-workers`: checks a new release, and makes it the candidate."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace
from packaging.utils import canonicalize_name

from controller.plugins import compatibility, import_check, loader, wheels
from controller.plugins.folder import Folder
from controller.plugins.rollout import Progress, Release, Rollout, Wheel
from controller.plugins.store import RolloutStore
from dbaccessor import errors


class Packages:
    """Installs and removes plugin packages.

    Only control.socket offers this, never the API, because a package runs with controllerd's rights.

    The caller chooses the `id` of a change, so that a repeated request changes nothing. Methods raise Refused.
    """

    def __init__(self, store: RolloutStore, folder: Folder) -> None:
        self._store = store
        self._folder = folder

    async def rollout(self) -> Rollout:
        return await self._store.read()

    async def install(self, id: str, file: str) -> Rollout:
        """Add the wheels in `file`. Each replaces the installed wheel of its name."""
        new = await asyncio.to_thread(wheels.read, Path(file))
        before = await self._store.read()
        by_name = {wheel.name: wheel for wheel in (*before.installed.wheels, *new)}
        wheels.check_size(sum(wheel.size for wheel in by_name.values()), f"{file} and the installed wheels")
        return await self._propose(before, Release(id, tuple(by_name[name] for name in sorted(by_name))), new)

    async def remove(self, id: str, names: Sequence[str]) -> Rollout:
        before = await self._store.read()
        unwanted = {canonicalize_name(name.strip()) for name in names}
        known = [wheel.name for wheel in (*before.installed.wheels, *before.target.wheels)]
        if (unknown := sorted(unwanted.difference(known))) and not _has(before, id):
            raise errors.Refused(f"{', '.join(unknown)} is not installed; packages with manifolds: {before.installed}")
        kept = tuple(wheel for wheel in before.installed.wheels if wheel.name not in unwanted)
        return await self._propose(before, Release(id, kept), {})

    async def _propose(self, before: Rollout, release: Release, new: Mapping[Wheel, bytes]) -> Rollout:
        if _has(before, release.id):
            return before
        if release.wheels:
            await self._check(before.installed, release, new)

        # Installing a wheel again switches it on. One that is being replaced stays off.
        untouched = [wheel for wheel in before.installed.wheels if wheel not in new]

        def propose(present: Rollout) -> Rollout:
            if _has(present, release.id):
                return present
            if present.installed != before.installed or (present.candidate and present.turn is not None):
                raise errors.Refused(
                    "another change to the workers is in progress: see `hactl workers` and try again later"
                )
            healthy = {i: Progress(progress.digest) for i, progress in present.controllers.items()}
            crashes = {w.sha256: present.crashes[w.sha256] for w in untouched if w.sha256 in present.crashes}
            present = replace(present, controllers=healthy, crashes=crashes, patches={})
            # A removal needs no trial, so its manifolds stop even while no controller can restart. With the same
            # wheels, the new id makes a controller that has failed try again.
            if {*release.wheels} <= {*present.installed.wheels}:
                return replace(present, installed=release, candidate=None, rejection=None)
            return replace(present, candidate=release, rejection=None)

        return await self._store.change(propose, new)

    async def _check(self, installed: Release, release: Release, new: Mapping[Wheel, bytes]) -> None:
        contents = {wheel: new.get(wheel) or await self._store.content(wheel) for wheel in release.wheels}
        try:
            if new:
                old = {wheel: contents.get(wheel) or await self._content_if_whole(wheel) for wheel in installed.wheels}
                await asyncio.to_thread(self._check_compatibility, contents, {w: c for w, c in old.items() if c})
            with self._folder.scratch() as folder:
                await asyncio.to_thread(wheels.unpack, list(contents.values()), folder)
                await import_check.check(folder, self._folder.loaded_path, needs_plugins=bool(new))
        except (errors.Refused, OSError) as error:
            raise errors.Refused(f"nothing was changed: with {release}, {error}") from error

    async def _content_if_whole(self, wheel: Wheel) -> bytes | None:
        try:
            return await self._store.content(wheel)
        except errors.LATER:
            raise
        except errors.Refused:  # A damaged wheel can be replaced.
            return None

    def _check_compatibility(self, contents: Mapping[Wheel, bytes], installed: Mapping[Wheel, bytes]) -> None:
        compatibility.check(contents, compatibility.distributions(self._folder.base_path), installed)
        replaced = {wheel.name: content for wheel, content in installed.items() if wheel not in contents}
        for wheel, content in contents.items():
            if wheel.name in replaced and _has_plugins(replaced[wheel.name]) and not _has_plugins(content):
                remedy = f"{compatibility.GROUP_REMEDY}; to stop its manifolds, remove {wheel.name} first"
                raise errors.Refused(f"{wheel} no longer has an entry point for its manifolds: {remedy}")


def _has_plugins(content: bytes) -> bool:
    return not compatibility.entry_points(content).keys().isdisjoint(loader.GROUPS)


def _has(rollout: Rollout, release_id: str) -> bool:
    rejected = rollout.rejection.release if rollout.rejection is not None else None
    return any(each is not None and each.id == release_id for each in (rollout.installed, rollout.candidate, rejected))
