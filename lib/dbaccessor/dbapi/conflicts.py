"""Retries a function whose concurrent transaction has had a conflict."""

from __future__ import annotations

import contextvars
import functools
import inspect
from collections.abc import Callable
from typing import Any, cast

from dbaccessor import errors
from dbaccessor.client.transaction_state import MAX_CONFLICTS
from dbaccessor.dbapi import exceptions


class _Attempts:
    """One call of a decorated function. As a context manager, it wraps each attempt, and hides a conflict to retry."""

    def __init__(self) -> None:
        self.outer = _current.get()
        self.conflicts = 0
        self.is_running = False  # A task that the function has started keeps its context.
        self.has_begun = False  # Otherwise a conflict is that of its caller's transaction.
        self.has_committed = False

    def __enter__(self) -> None:
        self.has_begun = False
        self.is_running = True
        _current.set(self)

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        self.is_running = False
        _current.set(self.outer)
        retries = self.has_begun and self.may_retry and _is_conflict(error)
        self.conflicts += retries
        return retries

    @property
    def may_retry(self) -> bool:
        return not self.has_committed and self.conflicts < MAX_CONFLICTS


_current: contextvars.ContextVar[_Attempts | None] = contextvars.ContextVar("conflict_attempts", default=None)


def retry_conflicts[Function: Callable[..., Any]](function: Function) -> Function:
    """Decorate a function or coroutine function, so that it is called again if its transaction has a conflict.

    It must begin and end the transaction itself, and have no other side effects before the commit. After a few
    conflicts, or after the function has committed anything, its transactions take the write lock instead.
    """

    @functools.wraps(function)
    def call(*arguments: Any, **keywords: Any) -> Any:
        attempts = _Attempts()
        while True:
            with attempts:
                return function(*arguments, **keywords)

    @functools.wraps(function)
    async def call_async(*arguments: Any, **keywords: Any) -> Any:
        attempts = _Attempts()
        while True:
            with attempts:
                return await function(*arguments, **keywords)

    return cast(Function, call_async if inspect.iscoroutinefunction(function) else call)


def admit_transaction() -> bool:
    """Return whether a transaction that begins now may be concurrent. It may not if a conflict could not be retried."""
    if (attempts := _current.get()) is None or not attempts.is_running:
        return True
    attempts.has_begun = True
    return attempts.may_retry


def note_commit() -> None:
    """Record that the caller may have stored something, which a retry would store again."""
    attempts = _current.get()
    while attempts is not None:
        attempts.has_committed = True
        attempts = attempts.outer


def _is_conflict(error: BaseException | None) -> bool:
    """Django and SQLAlchemy raise their own exceptions from ours."""
    while error is not None and not isinstance(error, exceptions.Error):
        error = error.__cause__
    return isinstance(error, exceptions.Unavailable) and error.sqlite_errorcode == errors.BUSY_SNAPSHOT
