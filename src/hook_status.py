"""Collects the problems that one hook finds, for `juju status`."""

from __future__ import annotations

import logging
from dataclasses import dataclass

import ops

import paths
import unit_status
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem

logger = logging.getLogger(__name__)


class HookStatus:
    """The unit's problems that this hook has found so far.

    `incomplete_view_reason` is the reason why the leader is postponing the bootstrap and departures, or "".
    """

    def __init__(self) -> None:
        self._problems: list[Problem] = []
        self.incomplete_view_reason = ""
        self._data_loss: dict[str, str] = {}

    def add(self, *problems: Problem | None) -> None:
        """Add problems. Of equally serious ones, the status shows the first, so add a cause before its consequences."""
        self._problems.extend(filter(None, problems))

    def add_data_loss(self, lost_on: str, application: str) -> None:
        self._data_loss = {"date": lost_on, "app": application}

    def with_data_loss(self, status: ops.StatusBase) -> ops.StatusBase:
        """Let any loss of all data replace an active status, and precede others, which a restore would not solve."""
        if not self._data_loss:
            return status
        code = Code.DATA_LOST_BRIEF if isinstance(status, ops.ActiveStatus) else Code.DATA_LOST_AND_MORE
        return unit_status.of(code(**self._data_loss, detail=status.message))

    def replace(self, problem: Problem) -> None:
        self._problems = [problem]
        self._data_loss = {}

    def combine(self) -> ops.StatusBase | None:
        """Return the unit status, or None if this hook sets none."""
        return self.with_data_loss(unit_status.of(*self._problems, omit_consequences=True)) if self._problems else None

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
        problem = unit_status.from_disk_error(error, paths.STATE_DIR)
        if problem is None:
            return False
        logger.error("%s", problem)
        self.hook.add(problem)
        return True
