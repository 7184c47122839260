"""Keeps members.json, in which this node remembers all members for times without a leader."""

from __future__ import annotations

import logging

import msgspec

from dbaccessor.state.identity import Known, Members
from dbaccessor.state.store import Store

log = logging.getLogger(__name__)


class KnownMembers:
    """Holds the content of members.json, in its attribute `members`."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._unsaved = False
        # Counts the calls of `load`. If the count changes while a caller reads database rows, those rows are outdated.
        self.loads = 0
        self.members = Members()

    def load(self) -> None:
        self.members = self._store.members()
        self.loads += 1

    @property
    def dropped(self) -> tuple[Known, ...]:
        """Return the members that a forced reconfiguration left behind, and that may not know the new epoch yet."""
        return tuple(k for k in self.members.known if k.dropped)

    def save(
        self, *, generation: int = 0, recorded: int = 0, recorded_by: tuple[str, ...] = (), **changes: object
    ) -> None:
        """Update `members`, and write members.json if it changed. `generation` and `recorded` never decrease.

        `changes` replace the other fields. A failed write is logged, and repeated at the next call. Meanwhile the node
        goes on with the values in memory, since these values only ever forbid actions.
        """
        before = self.members
        self.members = msgspec.structs.replace(
            before,
            generation=max(generation, before.generation),
            recorded=max(recorded, before.recorded),
            recorded_by=_recorders(before, recorded, recorded_by),
            **changes,
        )
        if self.members == before and not self._unsaved:
            return
        try:
            self._store.save_members(self.members)
            self._unsaved = False
        except OSError as error:
            if not self._unsaved:
                log.error("cannot write members.json: %s; retrying", error)
            self._unsaved = True


def _recorders(before: Members, recorded: int, by: tuple[str, ...]) -> tuple[str, ...]:
    """Return the controllers that wrote the highest generation into the database, even if their rows are gone."""
    if recorded > before.recorded:
        return tuple(sorted(by))
    if recorded < before.recorded:
        return before.recorded_by
    # An empty list means "unknown", because an earlier version saved no names. Keep it empty rather than incomplete.
    return tuple(sorted({*before.recorded_by, *by})) if before.recorded_by else ()
