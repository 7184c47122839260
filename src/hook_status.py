"""Collects what one hook finds for `juju status`: the unit's statuses, and notes for the application's status."""

from __future__ import annotations

import logging
from dataclasses import dataclass

import ops

import paths
import unit_status

logger = logging.getLogger(__name__)


class HookStatus:
    """What one hook has found so far.

    `map_problem` says why the leader postpones the bootstrap and departures, "" if it does not.
    `space_note` is a note about the management space, for the application's status. `previous_note`
    says there that this cluster has replaced one whose data is gone.
    """

    def __init__(self) -> None:
        self.of_unit: list[ops.StatusBase] = []  # In the order in which they were found.
        self.map_problem = ""
        self.space_note = ""
        self.previous_note: str | None = None

    @property
    def notes(self) -> str:
        """The notes for the application's status."""
        return "; ".join(note for note in (self.previous_note, self.map_problem, self.space_note) if note)

    def add(self, status: ops.StatusBase) -> None:
        self.of_unit.append(unit_status.one_line(status))

    def replace(self, status: ops.StatusBase) -> None:
        self.of_unit = [unit_status.one_line(status)]

    def going_on_after_a_failed_write(self) -> _FailedWrite:
        """Return a context that reports a full or broken disk in the status, and then lets the hook go on.

        The next hook writes again.
        """
        return _FailedWrite(self)


@dataclass(frozen=True)
class _FailedWrite:
    """A class instead of a generator, so that type checkers see that the context may suppress an error."""

    hook: HookStatus

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        if not isinstance(error, OSError):
            return False
        status = unit_status.of_disk(error, paths.STATE_DIR)
        if status is None:
            return False
        logger.error("%s", status.message)
        self.hook.add(status)
        return True
