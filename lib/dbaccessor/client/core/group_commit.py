"""Commits the statements of several callers as one Raft entry. No I/O: `Database` and `client.sync` drive it.

Statements that commit by themselves, and wait for the write lock together, form a *group*. It runs as one transaction
with one mark, so it commits exactly once. It commits only if all its statements succeed. A statement that fails, and
any that the group could not commit, is left to its caller, which runs it alone.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from dbaccessor import errors
from dbaccessor.client.core.replay import ReplayableTransaction
from dbaccessor.client.core.route import Route
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql.wide_rows import Width

MAX_STATEMENTS: Final = 64
# The requests are sent before any answer is read, so they must fit into the sockets' buffers.
MAX_BYTES: Final = 48 << 10
# For all statements of a group. A slow statement must not cost the others their deadline.
MAX_SECONDS = 1.0
# After a group has failed, statements run alone for this long. They may be slow, or the leader too old for groups.
REST_SECONDS = 5.0
_MAX_ROUNDS: Final = 3
_INTERRUPTED: Final = "the statement was sent with a COMMIT, whose answer has not arrived"


@dataclass(eq=False)
class Group:
    """The statements that share one commit."""

    shares: list[Share] = field(default_factory=list)
    size: int = 0
    is_sent: bool = False  # From then on, `shares` does not change.
    committer: Share | None = None  # The share whose thread sends the group.

    def is_done(self) -> bool:
        return self.is_sent and self.committer is not None and not self.committer.is_awaited()


class _Unsettled(NamedTuple):
    """The result of a statement, which holds only if `work` has committed."""

    result: Result
    work: ReplayableTransaction[Any]


@dataclass(eq=False)
class Share:
    """One caller's statement. While `outcome` is None, nothing of it is committed."""

    call: Call
    group: Group
    deadline: float
    is_awaited: Callable[[], bool]
    outcome: Result | errors.Indefinite | _Unsettled | None = None
    has_left: bool = False

    @property
    def is_wanted(self) -> bool:
        return not self.has_left and self.is_awaited()

    def leave(self) -> None:
        """Keep the statement from being committed, if it is not too late."""
        self.has_left = True
        if not self.group.is_sent and self in self.group.shares:
            self.group.shares.remove(self)

    async def settle(self, route: Route[Any]) -> None:
        """Ask the leader for the outcome if the group's committer was interrupted. Raises Indefinite."""
        if isinstance(outcome := self.outcome, _Unsettled):
            self.outcome = outcome.result if await outcome.work.has_committed(route) else None

    def result(self) -> Result | None:
        """Return None if the caller must run the statement alone. Raises Indefinite."""
        if isinstance(self.outcome, errors.Indefinite):
            raise self.outcome
        if isinstance(self.outcome, _Unsettled):
            raise errors.Indefinite(_INTERRUPTED)
        return self.outcome


class Groups:
    """Sorts the statements of one database into groups. Only `commit` may run beside another method."""

    def __init__(self) -> None:
        self._open: Group | None = None
        self._rests_until = 0.0

    def join(
        self, call: Call, now: float, deadline: float, is_awaited: Callable[[], bool] = lambda: True
    ) -> Share | None:
        """Return None if the statement must run alone. `is_awaited` tells whether its caller still waits."""
        statement = call.statement
        size = len(call.request)
        group = self._open
        is_plain = statement.counts_rows and statement.width is Width.FITS and not statement.wants_types
        if not is_plain or size > MAX_BYTES:
            return None
        if now < self._rests_until:
            return None
        if group is None or group.is_sent or len(group.shares) >= MAX_STATEMENTS or group.size + size > MAX_BYTES:
            group = Group()
            self._open = group
        group.size += size
        share = Share(call, group, deadline, is_awaited)
        group.shares.append(share)
        return share

    def cut(self) -> None:
        """Begin a new group, so that later statements overtake no writer that waits now."""
        self._open = None

    async def commit(self, work: ReplayableTransaction[Any], shares: Sequence[Share], now: float) -> None:
        """Set the outcomes of a group that `is_sent`. `work` has begun, and is released afterwards."""
        deadline = min([now + MAX_SECONDS, *(share.deadline for share in shares)])
        try:
            for rounds_left in reversed(range(_MAX_ROUNDS)):
                answers = await work.run_all([share.call for share in shares], deadline)
                outcomes = dict(zip(shares, answers, strict=True))
                results = {s: found for s, found in outcomes.items() if isinstance(found, Result) and s.is_wanted}
                if results and len(results) == len(shares):
                    await _commit(work, results)
                    return
                for share, found in outcomes.items():
                    share.outcome = found if isinstance(found, errors.Indefinite) else None
                # A statement that has failed may have left changes behind, or taken back those of the others.
                await work.roll_back()
                shares = list(results)
                if not shares or not rounds_left:
                    return
                await work.begin(deadline)
        except errors.DbAccessorError:
            self._rests_until = now + REST_SECONDS
        finally:
            work.release(close=True)


async def _commit(work: ReplayableTransaction[Any], results: Mapping[Share, Result]) -> None:
    for share, result in results.items():
        share.outcome = _Unsettled(result, work)
    try:
        await work.commit()
    except errors.DbAccessorError as error:
        is_in_doubt = isinstance(error, errors.Indefinite)
        for share in results:
            share.outcome = errors.Indefinite(str(error), code=error.code) if is_in_doubt else None
        raise
    for share, result in results.items():
        share.outcome = result
    work.release()
