"""Maintains members.json, where this node records all members for use when there is no leader."""

from __future__ import annotations

import asyncio
import logging

import msgspec

from dbaccessor.dqlite.raft.entries import LastEntry
from dbaccessor.state.identity import Identity, Known, Members
from dbaccessor.state.store import Store

log = logging.getLogger(__name__)


class KnownMembers:
    """Holds the contents of members.json in the `members` attribute.

    While the node is stopped, `logged_names` has the members that its raft log lists, and `members` includes them.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self._is_dirty = False
        # The number of calls to `load`. If it changes while a caller is reading database rows, those rows are outdated.
        self.loads = 0
        self.members = Members()
        self.logged_names: tuple[str, ...] = ()
        self._read_for: Identity | None = None

    def load(self) -> None:
        self.members = self._store.recorded_members()
        self.loads += 1
        self._forget_log()

    async def poll(self, identity: Identity | None, *, running: bool) -> bool:
        """Read a stopped node's log, only once because it does not change. Return whether it was read just now."""
        if running or identity is None:
            self._forget_log()
            return False
        if identity == self._read_for:
            return False
        logged_roles = await asyncio.to_thread(self._store.logged_roles)
        self.save(known=self._store.add_logged(self.members, logged_roles).known)
        self.logged_names = tuple(logged_roles)
        self._read_for = identity
        return True

    def _forget_log(self) -> None:
        self.logged_names = ()
        self._read_for = None

    @property
    def dropped(self) -> tuple[Known, ...]:
        """Return the members that a forced reconfiguration dropped, and that may not know of the new epoch yet."""
        return tuple(k for k in self.members.known if k.dropped)

    def restarts(self, identity: Identity | None) -> tuple[LastEntry, ...]:
        """Return the restarts in this identity's epoch. The terms of other epochs are not comparable."""
        saved = self.members.restarts
        return saved.entries if saved is not None and identity is not None and saved.epoch == identity.epoch else ()

    def save(
        self, *, generation: int = 0, recorded: int = 0, recorded_by: tuple[str, ...] = (), **changes: object
    ) -> None:
        """Update `members`, and write members.json if it changed. `generation` and `recorded` never decrease.

        `changes` replace the other fields. A failed write is logged, and retried on the next call. Meanwhile the node
        continues with the in-memory values, which is safe because they only ever forbid actions.
        """
        previous = self.members
        self.members = msgspec.structs.replace(
            previous,
            generation=max(generation, previous.generation),
            recorded=max(recorded, previous.recorded),
            recorded_by=_merge_recorders(previous, recorded, recorded_by),
            **changes,
        )
        if self.members == previous and not self._is_dirty:
            return
        try:
            self._store.save_members(self.members)
            self._is_dirty = False
        except OSError as error:
            if not self._is_dirty:
                log.error("cannot write members.json: %s; retrying", error)
            self._is_dirty = True


def _merge_recorders(previous: Members, recorded: int, recorded_by: tuple[str, ...]) -> tuple[str, ...]:
    """Return the controllers that wrote the highest generation into the database, even if their rows are gone."""
    if recorded > previous.recorded:
        return tuple(sorted(recorded_by))
    if recorded < previous.recorded:
        return previous.recorded_by
    # An empty list means "unknown", because an earlier version saved no names. Keep it empty rather than incomplete.
    return tuple(sorted({*previous.recorded_by, *recorded_by})) if previous.recorded_by else ()
