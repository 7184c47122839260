"""Collects the unit statuses and the application status notes that one hook produces for `juju status`."""

from __future__ import annotations

import enum
import logging
from dataclasses import dataclass

import ops

import paths
import unit_status
from control_socket import Status

logger = logging.getLogger(__name__)

# Juju's status names, in the order in which they take precedence.
_LEVELS = ("blocked", "maintenance", "waiting", "active")


class Severity(enum.IntEnum):
    """How serious the subject of a unit status is. A lower value is more serious."""

    LOST_DATA = enum.auto()
    STOPS_WRITES = enum.auto()
    OTHER = enum.auto()


class HookStatus:
    """The statuses and notes that this hook has collected so far.

    There are two notes for the application status. `incomplete_view_reason` is the reason why the leader is postponing
    the bootstrap and departures, or "". `space_note` is about the management space.
    """

    def __init__(self) -> None:
        self._statuses: list[tuple[Severity, ops.StatusBase]] = []  # In the order they were added.
        self.incomplete_view_reason = ""
        self.space_note = ""
        self._data_loss: unit_status.DataLoss | None = None

    def add(self, status: ops.StatusBase, severity: Severity = Severity.OTHER) -> None:
        self._statuses.append((severity, unit_status.with_pointer(unit_status.one_line(status))))

    def add_node(self, node: Status | None, status: ops.StatusBase) -> None:
        """Add the status that describes this node. controllerd has already fitted its message to `juju status`."""
        severity = Severity.STOPS_WRITES if unit_status.stops_writes(node) else Severity.OTHER
        self._statuses.append((severity, unit_status.one_line(status)))

    def add_data_loss(self, loss: unit_status.DataLoss) -> None:
        self._data_loss = loss

    def with_data_loss(self, status: ops.StatusBase) -> ops.StatusBase:
        return status if self._data_loss is None else self._data_loss.add_to(status)

    def replace(self, status: ops.StatusBase) -> None:
        self._statuses.clear()
        self._data_loss = None
        self.add(status)

    def combine(self) -> ops.StatusBase | None:
        """Return the unit status, or None if this hook sets none.

        It has the highest level of all statuses, and starts with the most serious message. Among equals, the first one
        wins. The first reason for the highest level follows, unless it is that message.
        """
        if not self._statuses:
            return None
        _, worst = min(self._statuses, key=lambda entry: (entry[0], _LEVELS.index(entry[1].name)))
        _, highest = min(self._statuses, key=lambda entry: _LEVELS.index(entry[1].name))
        status = highest if highest is worst else type(highest)(f"{worst.message}; {highest.message}")
        return self.with_data_loss(status)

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
        self.hook.add(status, Severity.STOPS_WRITES)
        return True
