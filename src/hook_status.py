"""Collects the unit statuses and the application status notes that one hook produces for `juju status`."""

from __future__ import annotations

import logging
from dataclasses import dataclass

import ops

import paths
import unit_status

logger = logging.getLogger(__name__)


class HookStatus:
    """The statuses and notes that this hook has collected so far.

    There are three notes for the application status. `incomplete_view_reason` is the reason why the leader is
    postponing the bootstrap and departures, or "". `space_note` is about the management space. `data_loss_note` reports
    that this cluster has replaced one whose data is gone.
    """

    def __init__(self) -> None:
        self.unit_statuses: list[ops.StatusBase] = []  # In the order they were added.
        self.incomplete_view_reason = ""
        self.space_note = ""
        self.data_loss_note: str | None = None

    @property
    def notes(self) -> str:
        """The notes for the application's status."""
        return "; ".join(note for note in (self.data_loss_note, self.incomplete_view_reason, self.space_note) if note)

    def add(self, status: ops.StatusBase) -> None:
        self.unit_statuses.append(unit_status.one_line(status))

    def replace(self, status: ops.StatusBase) -> None:
        self.unit_statuses = [unit_status.one_line(status)]

    def report_disk_errors(self) -> _DiskErrorGuard:
        """Return a context manager that reports a full or failed disk in the status and lets the hook continue.

        The next hook retries the write.
        """
        return _DiskErrorGuard(self)


@dataclass(frozen=True)
class _DiskErrorGuard:
    """Suppresses disk errors. It is a class, not a generator, so that type checkers can see that it may do so."""

    hook: HookStatus

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        if not isinstance(error, OSError):
            return False
        status = unit_status.from_disk_error(error, paths.STATE_DIR)
        if status is None:
            return False
        logger.error("%s", status.message)
        self.hook.add(status)
        return True
