"""Runs one caller's statements, and keeps its transaction. `dbaccessor.dbapi` puts PEP 249 on top of this.

A query outside a transaction runs by itself. Any other statement runs in a transaction, which takes the write lock at
its first statement. Only this first statement is confirmed: the later ones see the same state, and what they change is
committed only by a majority.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from dbaccessor import errors
from dbaccessor.blocking.client import Client
from dbaccessor.blocking.link import Link, finish
from dbaccessor.blocking.turns import Turns
from dbaccessor.database import lastwrite, retry
from dbaccessor.database.failover.journal import Outcome
from dbaccessor.database.failover.replay import NO_LOCK, Failover
from dbaccessor.dqlite.exchange import Call
from dbaccessor.dqlite.results import Result
from dbaccessor.dqlite.statements import Kind, Statement
from dbaccessor.dqlite.wire import Value

_ROLLBACK_SECONDS = 1.0
# A write takes one round trip only if the leader has just answered. Otherwise the leader may have died unnoticed, and a
# BEGIN of its own finds that out without leaving the write in doubt.
_RECENT_SECONDS = 0.1
# A statement waits this long for its turn. It then asks for the write lock by itself, and learns what is wrong.
_TURN_SECONDS = 1.0

_T = TypeVar("_T")


@dataclass(frozen=True)
class Limits:
    wait_seconds: float  # For a leader, for the write lock, and for a commit.
    statement_seconds: float
    idle_seconds: float  # Between two statements of a transaction.


class _Route:
    """The `failover.route.Route` of a session. Its coroutines block."""

    def __init__(self, client: Client, database: str, limits: Limits) -> None:
        self.proof = client.proof()
        self._client = client
        self._database = database
        self._limits = limits

    def wait_deadline(self) -> float:
        return time.monotonic() + self._limits.wait_seconds

    def statement_deadline(self) -> float:
        return time.monotonic() + self._limits.statement_seconds

    def is_closed(self) -> bool:
        return False  # A closed client raises Refused.

    async def pause(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    async def take(self, deadline: float) -> Link:
        return self._client.take(self._database, True, deadline)

    def hold(self, link: Link) -> None:
        self._client.keep_alive(link, self._limits.idle_seconds)

    def give_back(self, link: Link) -> None:
        if link.has_failed:
            self._client.distrust(link.name)
        self._client.give_back(link, self._database, True)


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
        self._route = _Route(client, database, limits)
        self._work: Failover[Link] | None = None  # None until the transaction's first statement.
        self._failure: BaseException | None = None  # What has ended the transaction before `commit` or `roll_back`.

    def begin(self) -> None:
        if self.in_transaction:
            raise errors.Refused("cannot start a transaction within a transaction", code=errors.ERROR)
        self.in_transaction = True

    def run(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        """Run a statement in the transaction. Without a transaction, a write is committed at once."""
        call = Call(statement, values)
        if self.in_transaction:
            outcome = self._run_in_transaction(call)
        elif statement.kind is Kind.READ:
            outcome = self._retry(lambda deadline: self._read(call, deadline))
        else:
            patience_seconds = min(_TURN_SECONDS, self._limits.wait_seconds, self._lock_seconds())
            try:
                turns = self._turns()
                outcome = turns.commit(call, patience_seconds, self._begin_group, lambda: self._write_alone(call))
            finally:
                lastwrite.note()
        if isinstance(outcome, errors.Refused):
            raise outcome
        return outcome

    def commit(self) -> None:
        """End the transaction, if there is one. Only Indefinite leaves it open whether it was committed."""
        try:
            self._check_alive()
            if self._work is not None:
                finish(self._work.commit())
                self._work.release()
        finally:
            if self._work is not None:
                lastwrite.note()
            self.roll_back()

    def roll_back(self) -> None:
        """End the transaction, if there is one. Never fails: the node also rolls back when the link closes."""
        try:
            if self._work is not None and self._work.link is not None and self._work.link.usable:
                finish(self._work.link.execute("ROLLBACK", deadline_seconds=_ROLLBACK_SECONDS))
                self._work.release()
        except errors.DbAccessorError:
            pass
        finally:
            self.abandon()

    def abandon(self) -> None:
        """End the transaction without a request."""
        self._drop_link()
        self.in_transaction, self._failure = False, None

    def _read(self, call: Call, deadline: float) -> Outcome:
        link = self._client.take(self._database, False, deadline)
        try:
            return finish(
                self._route.proof.run(link, call, self._route.statement_deadline(), self._limits.wait_seconds)
            )
        except (errors.NotReady, errors.NotLeader):
            link.close()
            self._client.distrust(link.name)
            raise
        finally:
            self._client.give_back(link, self._database, False)

    def _turns(self) -> Turns:
        return self._client.turns[self._database, self.foreign_keys, self._limits]

    def _begin_group(self) -> Failover[Link]:
        work = Failover(self._route, replays=False, foreign_keys=self.foreign_keys)
        self._retry(lambda deadline: self._lock(work, deadline))
        return work

    def _write_alone(self, call: Call) -> Outcome:
        # The caller has seen nothing yet, so a lost statement is not replayed, but simply run again.
        work = Failover(self._route, replays=False, foreign_keys=self.foreign_keys)
        return self._write_at_once(work, call) or self._retry(
            lambda deadline: self._write(work, call, deadline), lambda: work.is_hopeless
        )

    def _write_at_once(self, work: Failover[Link], call: Call) -> Result | None:
        if not call.statement.embeddable or (link := self._client.take_recent(self._database, _RECENT_SECONDS)) is None:
            return None
        if self._is_claimed(link):
            self._route.give_back(link)
            return None
        try:
            result = finish(work.commit_at_once(link, call))
            work.release()
            return result
        finally:
            work.release(close=True)

    def _write(self, work: Failover[Link], call: Call, deadline: float) -> Outcome:
        try:
            if isinstance(outcome := self._run_first(work, call, deadline), Result):
                self.commit()
            return outcome
        finally:
            self.roll_back()

    def _run_in_transaction(self, call: Call) -> Outcome:
        self._check_alive()
        try:
            if self._work is not None:
                return finish(self._work.run(call))
            work = Failover(self._route, replays=True, foreign_keys=self.foreign_keys)
            outcome = self._retry(lambda deadline: self._run_first(work, call, deadline))
            if isinstance(outcome, errors.Refused) and not finish(work.persist(self._is_in_transaction)):
                raise outcome
            return outcome
        except BaseException as error:
            if self._work is not None:  # Otherwise nothing has happened yet.
                self._failure = error
                self._drop_link()
            raise

    async def _is_in_transaction(self, link: Link) -> bool:
        return await link.is_in_transaction(deadline_seconds=self._limits.wait_seconds)

    def _run_first(self, work: Failover[Link], call: Call, deadline: float) -> Outcome:
        """Take the write lock, and run the statement. Afterwards, a link is kept only if the outcome is confirmed."""
        self._work = work
        try:
            return finish(work.run_first(self._lock(work, deadline), call, self._limits.wait_seconds))
        except BaseException:
            self._drop_link()
            raise

    def _lock(self, work: Failover[Link], deadline: float) -> Link:
        """Begin the transaction, unless this process has lost one: a write before its replay may fail that."""
        link = finish(work.begin(deadline))
        if self._is_claimed(link):
            finish(work.roll_back())
            raise errors.NotReady(f"{NO_LOCK}: database is locked by a transaction of this process", code=errors.BUSY)
        if work.replays:
            self._client.lock_claims[self._database] = self._claims
        return link

    def _is_claimed(self, link: Link) -> bool:
        claims = self._client.lock_claims.get(self._database)
        return claims is not None and claims(link)

    def _claims(self, other: Link) -> bool:
        """Return whether this session's transaction is lost, and can still be replayed. Any thread may call this."""
        if (work := self._work) is None or not work.replays:
            return False
        if (own := work.link) is None:
            return True
        is_lost = not own.usable or own.name != other.name
        return is_lost and time.monotonic() - own.used_at < self._limits.idle_seconds

    def _check_alive(self) -> None:
        """Raise NotReady if the transaction is lost. A later statement must not begin a new one unnoticed."""
        link = None if self._work is None else self._work.link
        if link is not None and not link.usable and time.monotonic() - link.used_at > self._limits.idle_seconds:
            self._failure = errors.NotReady(f"it was idle for {self._limits.idle_seconds:g} s")
            self._drop_link()
        if self._failure is not None:
            reason = str(self._failure) or type(self._failure).__name__
            raise errors.NotReady(f"the transaction was rolled back, so call rollback() and repeat it: {reason}")

    def _drop_link(self) -> None:
        work, self._work = self._work, None
        if work is not None:
            work.release(close=True)

    def _retry(self, attempt: Callable[[float], _T], given_up: Callable[[], bool] = bool) -> _T:
        """Call `attempt` with the deadline, and again after each error that says that nothing was done."""
        deadline, pauses = self._after(self._limits.wait_seconds), None
        lock_deadline = self._after(self._lock_seconds())
        while True:
            try:
                return attempt(deadline)
            except errors.LATER as error:
                pauses = pauses or retry.pauses()
                is_locked = error.code == errors.BUSY and NO_LOCK in str(error)
                pause = next(pauses)
                if given_up() or time.monotonic() + pause >= (lock_deadline if is_locked else deadline):
                    raise
                if is_locked:  # The leader has answered.
                    deadline = self._after(self._limits.wait_seconds)
            time.sleep(pause)

    def _lock_seconds(self) -> float:
        return self._limits.wait_seconds if self.lock_seconds is None else self.lock_seconds

    @staticmethod
    def _after(seconds: float) -> float:
        return time.monotonic() + seconds
