"""Runs one caller's statements, and keeps its transaction. `dbaccessor.dbapi` puts PEP 249 on top of this.

A query outside a transaction runs by itself. Any other statement runs in a transaction, which takes the write lock at
its first statement. Only this first statement is confirmed: the later ones see the same state, and what they change is
committed only by a majority.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass

from dbaccessor import errors
from dbaccessor.blocking.client import Client
from dbaccessor.blocking.link import Link
from dbaccessor.database import retry
from dbaccessor.dqlite import wire
from dbaccessor.dqlite.results import Result
from dbaccessor.dqlite.statements import Kind, Statement
from dbaccessor.dqlite.wire import Request, RequestType, Value

_BEGIN = Request(RequestType.EXEC_SQL, (0, "BEGIN IMMEDIATE"), mark=wire.LOCKS)
_COMMIT = Request(RequestType.EXEC_SQL, (0, "COMMIT"), mark=wire.UNLOCKS)
_ROLLBACK = Request(RequestType.EXEC_SQL, (0, "ROLLBACK"), mark=wire.UNLOCKS)
_ROLLBACK_SECONDS = 1.0
_NO_LOCK = "the write lock was not granted"
# A write takes one round trip only if the leader has just answered. Otherwise the leader may have died unnoticed, and a
# BEGIN of its own finds that out without leaving the write in doubt.
_RECENT_SECONDS = 0.1


@dataclass(frozen=True)
class Limits:
    wait_seconds: float  # For a leader, for the write lock, and for a commit.
    statement_seconds: float
    idle_seconds: float  # Between two statements of a transaction.


class Session:
    """Not thread-safe. Raises the errors of `dbaccessor.errors`."""

    def __init__(self, client: Client, database: str, limits: Limits, *, foreign_keys: bool) -> None:
        self.foreign_keys = foreign_keys
        """Applies from the next transaction on."""
        self.lock_seconds: float | None = None
        """The wait for the write lock, if that is not `wait_seconds`."""
        self.in_transaction = False
        self._client = client
        self._database = database
        self._limits = limits
        self._link: Link | None = None  # None until the transaction's first statement.
        self._failure: BaseException | None = None  # What has ended the transaction before `commit` or `roll_back`.
        self._wrote = self._temporary = False

    def begin(self) -> None:
        if self.in_transaction:
            raise errors.Refused("cannot start a transaction within a transaction", code=errors.ERROR)
        self.in_transaction = True

    def run(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        """Run a statement in the transaction. Without a transaction, a write is committed at once."""
        if self.in_transaction:
            return self._run_in_transaction(statement, values)
        if statement.kind is Kind.READ:
            return self._retry(lambda deadline: self._read(statement, values, deadline))
        if statement.embeddable and (result := self._write_at_once(statement, values)) is not None:
            return result
        return self._retry(lambda deadline: self._write(statement, values, deadline))

    def commit(self) -> None:
        """End the transaction, if there is one. Only Indefinite leaves it open whether it was committed."""
        try:
            self._check_alive()
            if self._link is not None:
                self._link.ask(_COMMIT, wire.Result, self._after(self._limits.wait_seconds), changes=self._wrote)
                self._release()
        finally:
            self.roll_back()

    def roll_back(self) -> None:
        """End the transaction, if there is one. Never fails: the node also rolls back when the link closes."""
        try:
            if self._link is not None and self._link.usable:
                self._link.ask(_ROLLBACK, wire.Result, self._after(_ROLLBACK_SECONDS))
                self._release()
        except errors.DbAccessorError:
            pass
        finally:
            self.abandon()

    def abandon(self) -> None:
        """End the transaction without a request."""
        self._drop_link()
        self.in_transaction, self._failure = False, None

    def _read(self, statement: Statement, values: tuple[Value, ...], deadline: float) -> Result:
        link = self._client.take(self._database, False, deadline)
        try:
            return self._run_confirmed(link, statement, values)
        except (errors.NotReady, errors.NotLeader):
            link.close()
            self._client.distrust(link.name)
            raise
        finally:
            self._client.give_back(link, self._database, False)

    def _write_at_once(self, statement: Statement, values: tuple[Value, ...]) -> Result | None:
        """Try to commit the statement in one round trip. None means that nothing was done."""
        if (link := self._client.take_recent(self._database, _RECENT_SECONDS)) is None:
            return None
        try:
            if link.foreign_keys == self.foreign_keys and not link.begins_apart:
                return self._run_confirmed(link, statement, values, commits=True)
        except errors.Indefinite:
            link.close()
            raise
        except errors.DbAccessorError as error:
            link.begins_apart = error.code == errors.RANGE
            with contextlib.suppress(errors.DbAccessorError):
                link.ask(_ROLLBACK, wire.Result, self._after(_ROLLBACK_SECONDS))
        except BaseException:
            link.close()
            raise
        finally:
            self._client.give_back(link, self._database, True)
        return None

    def _write(self, statement: Statement, values: tuple[Value, ...], deadline: float) -> Result:
        self.begin()
        try:
            result = self._run_first(statement, values, deadline)
        except BaseException:
            self.roll_back()
            raise
        self.commit()
        return result

    def _run_in_transaction(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        self._check_alive()
        try:
            if self._link is None:
                return self._retry(lambda deadline: self._run_first(statement, values, deadline))
            self._note(statement)
            return self._link.run(statement, values, self._after(self._limits.statement_seconds))
        except BaseException as error:
            if self._link is None:
                raise  # Nothing has happened yet.
            self._failure = error
            if isinstance(error, errors.Refused) and self._link.is_in_transaction(
                self._after(self._limits.wait_seconds)
            ):
                self._failure = None
            else:
                self._drop_link()
            raise

    def _run_first(self, statement: Statement, values: tuple[Value, ...], deadline: float) -> Result:
        """Take the write lock, and run the statement. Afterwards, a link is kept only if the result is confirmed."""
        link = self._take_write_lock(deadline)
        self._note(statement)
        try:
            return self._run_confirmed(link, statement, values)
        except BaseException as error:
            if not isinstance(error, errors.Refused) or link.members is None or not link.usable:
                self._drop_link()
            raise

    def _take_write_lock(self, deadline: float) -> Link:
        link = self._client.take(self._database, True, deadline)
        try:
            if link.foreign_keys != self.foreign_keys:
                pragma = f"PRAGMA foreign_keys = {self.foreign_keys:d}"
                link.ask(Request(RequestType.EXEC_SQL, (0, pragma)), wire.Result, deadline)
                link.foreign_keys = self.foreign_keys
            link.ask(_BEGIN, wire.Result, deadline)
        except errors.DbAccessorError as error:
            if error.code & 0xFF != errors.BUSY:
                link.close()
                self._client.distrust(link.name)
            self._client.give_back(link, self._database, True)
            raise type(error)(f"{_NO_LOCK}: {error}", code=error.code) from error
        self._link, self._wrote, self._temporary = link, False, False
        self._client.keep_alive(link, self._limits.idle_seconds)
        return link

    def _run_confirmed(
        self, link: Link, statement: Statement, values: tuple[Value, ...], *, commits: bool = False
    ) -> Result:
        deadline = self._after(self._limits.statement_seconds)
        return self._client.run_confirmed(link, statement, values, deadline, self._limits.wait_seconds, commits=commits)

    def _note(self, statement: Statement) -> None:
        self._wrote |= statement.kind is Kind.WRITE
        self._temporary |= statement.temporary

    def _check_alive(self) -> None:
        """Raise NotReady if the transaction is lost. A later statement must not begin a new one unnoticed."""
        if self._link is not None and not self._link.usable:
            idle = time.monotonic() - self._link.used_at > self._limits.idle_seconds
            reason = f"it was idle for {self._limits.idle_seconds:g} s" if idle else "the leader ended the connection"
            self._failure = errors.NotReady(reason)
            self._drop_link()
        if self._failure is not None:
            reason = str(self._failure) or type(self._failure).__name__
            raise errors.NotReady(f"the transaction was rolled back, so call rollback() and repeat it: {reason}")

    def _release(self) -> None:
        link, self._link = self._link, None
        if link is not None:
            if self._temporary:
                link.close()
            self._client.give_back(link, self._database, True)

    def _drop_link(self) -> None:
        if self._link is not None:
            self._link.close()
            self._release()

    def _retry(self, attempt: Callable[[float], Result]) -> Result:
        """Call `attempt` with the deadline, and again after each error that says that nothing was done."""
        deadline, pauses = self._after(self._limits.wait_seconds), None
        lock_deadline = self._after(self._limits.wait_seconds if self.lock_seconds is None else self.lock_seconds)
        while True:
            try:
                return attempt(deadline)
            except errors.LATER as error:
                pauses = pauses or retry.pauses()
                is_locked = error.code == errors.BUSY and _NO_LOCK in str(error)
                if time.monotonic() + (pause := next(pauses)) >= (lock_deadline if is_locked else deadline):
                    raise
                if is_locked:  # The leader has answered.
                    deadline = self._after(self._limits.wait_seconds)
            time.sleep(pause)

    @staticmethod
    def _after(seconds: float) -> float:
        return time.monotonic() + seconds
