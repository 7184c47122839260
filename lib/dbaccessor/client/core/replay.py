"""One transaction, which is replayed on the next leader if its link is lost before it has committed."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, Generic, TypeVar

from dbaccessor import errors
from dbaccessor.client.core import journal, marking
from dbaccessor.client.core.journal import Journal, Outcome
from dbaccessor.client.core.route import Route, until_done
from dbaccessor.dqlite.protocol import batch, wire
from dbaccessor.dqlite.protocol.base_connection import Exchange
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql.marks import Mark
from dbaccessor.sql.statements import Kind

log = logging.getLogger(__name__)

NO_LOCK: Final = "the write lock was not granted"
# A statement or a large commit may be what has ended the leader, so it is not sent to one leader after another.
MAX_LOSSES: Final = 2
# A COMMIT takes milliseconds. If it took this long and leadership was lost, the transaction may have been too large.
_SLOW_COMMIT_SECONDS = 0.2
_TOO_LARGE: Final = (
    "if the transaction changed many megabytes, they did not reach the other members within 15 times"
    " network-latency-ms: write less at a time, or raise that option"
)
_MARK_FAILS: Final = (errors.ERROR, errors.FULL, errors.CONSTRAINT | 5 << 8)  # The last is a NOT NULL constraint.
_LOST: Final = (errors.NotReady, errors.NotLeader)

_L = TypeVar("_L", bound=Exchange)
_T = TypeVar("_T")


class Failover(Generic[_L]):
    """One transaction. After `release`, `begin` starts its next attempt.

    Without `replays`, a lost transaction raises NotReady, and the caller repeats its own code, unless
    `retries_exhausted`.
    """

    def __init__(self, route: Route[_L], *, replays: bool, read_only: bool = False, foreign_keys: bool = True) -> None:
        self.link: _L | None = None
        self.replays = replays
        self._route = route
        self._proof = route.proof
        self._read_only = read_only
        self._foreign_keys = foreign_keys
        self._journal = Journal()
        self._dialled_as: object = None
        self._wrote = self._temporary = self._must_confirm = False
        self._lost_commits = 0
        self._sent_mark: Mark | None = None
        self._has_sent_unmarked_commit = False

    @property
    def retries_exhausted(self) -> bool:
        return self._lost_commits >= MAX_LOSSES

    async def begin(self, deadline: float) -> _L:
        """Try once to begin the transaction on the leader."""
        link = await self._begin(deadline)
        self._journal, self._dialled_as, self._wrote = Journal(), link.dialled_as, False
        return link

    async def run(self, call: Call) -> Outcome:
        """Return the result, or a refusal after which the transaction goes on. Any exception ends the transaction."""
        self._note(call)
        outcome = await self.persist(lambda link: self._run(link, call))
        self._journal.add(call, outcome)
        return outcome

    async def run_first(self, link: _L, call: Call, wait_seconds: float) -> Outcome:
        """Run and confirm the first statement. After a refusal, ask the link whether the transaction goes on."""
        self._note(call)
        outcome = await self._proof.run(link, call, self._route.statement_deadline(), wait_seconds, in_transaction=True)
        self._journal.add(call, outcome)
        return outcome

    async def run_all(self, calls: Sequence[Call], deadline: float) -> list[Result | errors.DbAccessorError]:
        """Do what `batch.run_all` does, without a replay. Only the commit confirms the outcomes."""
        assert self.link is not None and not self.replays
        self._wrote = self._must_confirm = True
        return await batch.run_all(self.link, calls, self._proof.left(deadline))

    async def roll_back(self) -> None:
        """End the transaction, and release it. Never fails: the node also rolls back when the link closes."""
        assert self.link is not None
        try:
            with contextlib.suppress(errors.DbAccessorError):
                await self.link.execute("ROLLBACK", deadline_seconds=self._proof.left(self._route.wait_deadline()))
                self.release()
        finally:
            self.release(close=True)

    async def commit(self) -> None:
        """Only Indefinite leaves it open whether the transaction is committed."""
        await self.persist(self._commit)

    async def has_committed(self, route: Route[Any]) -> bool:
        """Find out over another caller's route what an interrupted `commit` has done. Raises Indefinite."""
        doubt = errors.Indefinite("the thread that was committing this statement was interrupted")
        if self._has_sent_unmarked_commit:
            raise doubt
        if self._sent_mark is None:
            return False
        return await marking.resolve(route, self._sent_mark, self._dialled_as, doubt) is not None

    async def commit_at_once(self, link: _L, call: Call) -> Result | None:
        """Try to commit an `embeddable` statement in one round trip. None means that nothing was done.

        This needs no confirmation: the mark changes a page, so the commit needs a majority.
        """
        self.link, deadline = link, self._route.statement_deadline()
        if link.begins_apart or link.has_settings or link.foreign_keys != self._foreign_keys:
            return None
        try:
            await marking.read_anchor(self._route, link, self._route.wait_deadline())
        except _LOST:
            return None
        if link.anchor is None:
            return None
        mark = Mark(link.anchor)
        counts: wire.Result | None
        try:
            counts = await marking.commit_alone(link, call, mark, self._proof.left(deadline))
        except errors.Indefinite as error:
            counts = await self._resolve(link, mark, error)
            if counts is None and (link.is_late or error.code == errors.NOT_RESENT):
                raise errors.NotReady(f"nothing was committed: {error}", code=error.code) from error
        except errors.DbAccessorError as error:
            link.begins_apart = error.code == errors.RANGE
            with contextlib.suppress(errors.DbAccessorError):
                await link.execute("ROLLBACK", deadline_seconds=1)
            return None
        return None if counts is None else Result.of(call.statement, counts)

    async def persist(self, step: Callable[[_L], Awaitable[_T]]) -> _T:
        """Return the result of `step`. If the transaction is lost meanwhile, replay it, and repeat the step."""
        losses = 0
        while True:
            if (link := self.link) is None:
                raise errors.NotReady("nothing was committed: the transaction is lost")
            was_usable = link.usable
            try:
                return await step(link)
            except _LOST as error:
                losses += was_usable
                is_suspect = error.code == errors.NOT_RESENT or losses >= MAX_LOSSES or self.retries_exhausted
                if not self.replays or link.is_late or is_suspect:
                    raise
                await self._replay(error)

    def release(self, *, close: bool = False) -> None:
        """Give the link back. Set `close` unless its transaction has ended."""
        link, self.link = self.link, None
        if link is not None:
            if close or self._temporary:
                link.close()
            self._route.release(link)

    def _note(self, call: Call) -> None:
        self._wrote |= call.statement.kind is Kind.WRITE
        self._temporary |= call.statement.temporary

    async def _begin(self, deadline: float) -> _L:
        link = await self._route.take(deadline)
        try:
            await link.reset_settings(deadline_seconds=self._proof.left(deadline))
            await link.set_foreign_keys(self._foreign_keys, deadline_seconds=self._proof.left(deadline))
            if self._read_only:
                await link.execute("BEGIN", deadline_seconds=self._proof.left(deadline))
            else:
                await marking.lock(self._route, link, deadline)
        except BaseException as error:
            if not (isinstance(error, errors.NotReady) and error.code & 0xFF == errors.BUSY):
                link.close()
            self._route.release(link)
            if isinstance(error, (*_LOST, errors.Indefinite)) and not self._read_only:
                raise errors.NotReady(f"{NO_LOCK}: {error}", code=error.code) from error
            if isinstance(error, errors.Indefinite):
                raise errors.NotReady(f"nothing was committed: {error}", code=error.code) from error
            raise
        self.link = link
        self._route.hold(link)
        return link

    async def _run(self, link: _L, call: Call) -> Outcome:
        try:
            return await link.run(call, deadline_seconds=self._proof.left(self._route.statement_deadline()))
        except errors.Refused as error:
            if await self._goes_on(link):
                return error
            raise

    async def _goes_on(self, link: _L) -> bool:
        seconds = self._proof.left(self._route.wait_deadline())
        return link.usable and await link.is_in_transaction(deadline_seconds=seconds)

    async def _commit(self, link: _L) -> None:
        began, deadline = self._proof.now(), self._route.wait_deadline()
        mark = Mark(link.anchor) if self._wrote and link.anchor is not None else None
        try:
            if mark is not None:
                self._sent_mark = mark
                try:
                    await marking.commit_with(link, mark.insert(), self._proof.left(deadline))
                    return
                except errors.Refused as error:
                    # The transaction may have dropped our table, or filled the database.
                    if error.code not in _MARK_FAILS or not await self._goes_on(link):
                        raise
                    mark = link.anchor = None
            if self._must_confirm:  # Without a mark, the commit may change no page, and then needs no majority.
                await self._proof.confirm(link, deadline=deadline)
            self._has_sent_unmarked_commit = True
            # If COMMIT succeeds, the node has led since BEGIN: a node that loses leadership closes the database.
            await link.execute("COMMIT", deadline_seconds=self._proof.left(deadline))
        except errors.Indefinite as error:
            is_slow = self._wrote and self._proof.now() - began >= _SLOW_COMMIT_SECONDS
            doubt = errors.Indefinite(f"{error}; {_TOO_LARGE}" if is_slow else str(error), code=error.code)
            if self._wrote and mark is None:
                raise doubt from error
            if mark is None or await self._resolve(link, mark, doubt) is None:
                raise errors.NotReady(f"nothing was committed: {doubt}", code=error.code) from error

    async def _resolve(self, lost: _L, mark: Mark, doubt: errors.Indefinite) -> wire.Result | None:
        self.release(close=True)
        counts = await marking.resolve(self._route, mark, lost.dialled_as, doubt)
        self._lost_commits += counts is None
        return counts

    async def _replay(self, cause: errors.DbAccessorError) -> None:
        self.release(close=True)
        try:
            await until_done(self._route, self._replay_once)
        except errors.DbAccessorError as error:
            log.debug("refused: %s", error)
            if error.code == errors.NOT_RESENT:
                raise
            reason = f"{str(cause).removeprefix('nothing was committed: ')}; it cannot be replayed: {error}"
            raise errors.NotReady(f"nothing was committed, so repeat the transaction: {reason}") from error
        log.debug("replayed: %s", cause)

    async def _replay_once(self, deadline: float) -> None:
        if (entries := self._journal.entries) is None:
            raise errors.Refused(f"its statements and values have more than {journal.MAX_BYTES >> 20} MiB")
        link = await self._begin(deadline)
        try:
            if link.dialled_as != self._dialled_as:
                raise errors.Refused("a new epoch has begun")
            for number, entry in enumerate(entries, 1):
                if not entry.accept(await self._run(link, entry.call)):
                    raise errors.Refused(f"its statement {number} has another result now")
            await self._proof.confirm_read(link, deadline=self._route.wait_deadline())
        except BaseException:
            self.release(close=True)
            raise
