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

    This is available only on control.socket, never through the API, because a package runs with controllerd's
    privileges.

    The caller chooses the `id` of a change, so that a repeated request changes nothing. Methods raise Refused.
    """

    def __init__(self, store: RolloutStore, folder: Folder) -> None:
        self._store = store
        self._folder = folder

    async def rollout(self) -> Rollout:
        return await self._store.read()

    async def install(self, id: str, file: str) -> Rollout:
        """Add the wheels in `file`, replacing any installed wheel of the same name."""
        new = await asyncio.to_thread(wheels.read, Path(file))
        before = await self._store.read()
        by_name = {wheel.name: wheel for wheel in (*before.installed.wheels, *new)}
        wheels.check_size(sum(wheel.size for wheel in by_name.values()), f"{file} and the installed wheels")
        return await self._propose(before, Release(id, tuple(by_name[name] for name in sorted(by_name))), new)

    async def remove(self, id: str, names: Sequence[str]) -> Rollout:
        before = await self._store.read()
        unwanted = {canonicalize_name(name.strip()) for name in names}
        installed_names = [wheel.name for wheel in (*before.installed.wheels, *before.target.wheels)]
        if (unknown := sorted(unwanted.difference(installed_names))) and not _has_release(before, id):
            raise errors.Refused(f"{', '.join(unknown)} is not installed; packages with manifolds: {before.installed}")
        remaining = tuple(wheel for wheel in before.installed.wheels if wheel.name not in unwanted)
        return await self._propose(before, Release(id, remaining), {})

    async def _propose(self, before: Rollout, release: Release, new: Mapping[Wheel, bytes]) -> Rollout:
        if _has_release(before, release.id):
            return before
        if release.wheels:
            await self._check(before.installed, release, new)

        # Reinstalling a disabled wheel re-enables it. One that is being replaced stays disabled.
        untouched = [wheel for wheel in before.installed.wheels if wheel not in new]

        def propose(current: Rollout) -> Rollout:
            if _has_release(current, release.id):
                return current
            if current.installed != before.installed or (current.candidate and current.turn is not None):
                raise errors.Refused(
                    "another change to the workers is in progress: see `hactl workers` and try again later"
                )
            reset_progress = {i: Progress(progress.digest) for i, progress in current.controllers.items()}
            crashes = {w.sha256: current.crashes[w.sha256] for w in untouched if w.sha256 in current.crashes}
            current = replace(current, controllers=reset_progress, crashes=crashes, patches={})
            # A removal needs no trial, so its manifolds stop even if no controller can restart. If the wheels are
            # unchanged, the new id makes any controller that failed try again.
            if {*release.wheels} <= {*current.installed.wheels}:
                return replace(current, installed=release, candidate=None, rejection=None)
            return replace(current, candidate=release, rejection=None)

        return await self._store.change(propose, new)

    async def _check(self, installed: Release, release: Release, new: Mapping[Wheel, bytes]) -> None:
        contents = {wheel: new.get(wheel) or await self._store.content(wheel) for wheel in release.wheels}
        try:
            if new:
                old = {wheel: contents.get(wheel) or await self._content_if_intact(wheel) for wheel in installed.wheels}
                await asyncio.to_thread(self._check_compatibility, contents, {w: c for w, c in old.items() if c})
            with self._folder.scratch() as scratch_dir:
                await asyncio.to_thread(wheels.unpack, list(contents.values()), scratch_dir)
                await import_check.check(scratch_dir, self._folder.loaded_path, needs_plugins=bool(new))
        except (errors.Refused, OSError) as error:
            raise errors.Refused(f"nothing was changed: with {release}, {error}") from error

    async def _content_if_intact(self, wheel: Wheel) -> bytes | None:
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


def _has_release(rollout: Rollout, release_id: str) -> bool:
    rejected = rollout.rejection.release if rollout.rejection is not None else None
    return any(
        release is not None and release.id == release_id for release in (rollout.installed, rollout.candidate, rejected)
    )
