"""Checks whether the history of one register is linearizable. No I/O.

Every written value is unique, so a read identifies the write that it saw. That resolves indefinite writes. If the value
was seen, the write happened before its first reader got a response. If it was never seen, the write can be treated as
never having happened, because nothing that is checked here depends on it.

Every remaining operation has an end time, so the Wing and Gong search, with Lowe's memoization, is fast: it only
branches on operations that overlap.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Literal

Outcome = Literal["acknowledged", "refused", "indefinite"]

NEVER = math.inf


@dataclass(frozen=True)
class Op:
    """One operation on one register.

    A read has the `value` that it saw, which is None if the register was never written. A write sets `value`. A swap
    does so only if it finds `expected`, and is otherwise recorded as a read of the value that it found.
    """

    kind: Literal["read", "write", "swap"]
    value: str | None
    outcome: Outcome
    sent: float
    done: float
    expected: str | None = None
    client: str = ""

    def __str__(self) -> str:
        what = f"swap {self.expected} for {self.value}" if self.kind == "swap" else f"{self.kind} {self.value}"
        return f"{self.client}: {what}, {self.outcome}, {self.sent:.4f}–{self.done:.4f}"


def problem(ops: Iterable[Op]) -> str | None:
    """Explain why no ordering of these operations matches the results, or return None if one does."""
    history = [op for op in ops if op.outcome == "acknowledged" or op.kind != "read"]
    written = [op.value for op in history if op.kind != "read"]
    if len(set(written)) != len(written):
        raise ValueError("a value was written twice, so a read of it proves nothing")
    certain, wrong = _settle(history)
    return wrong or _search(certain)


def _settle(history: Sequence[Op]) -> tuple[list[Op], str | None]:
    """Return the operations that certainly happened, each with an end time, or describe an impossible observation."""
    writes = {op.value: op for op in history if op.kind != "read"}
    certain = [op for op in history if op.outcome == "acknowledged"]
    first_seen: dict[str, Op] = {}
    todo = list(certain)
    while todo:
        op = todo.pop()
        seen = op.value if op.kind == "read" else op.expected
        if seen is None:
            continue
        write = writes.get(seen)
        if write is None:
            return [], f"a value was seen that nobody wrote: {op}"
        if write.outcome == "refused":
            return [], f"a refused write was seen: {write}; seen by {op}"
        if op.done < write.sent:
            return [], f"a value was seen before it was written: {op}; {write}"
        earlier = first_seen.get(seen)
        if earlier is not None and earlier.done <= op.done:
            continue
        first_seen[seen] = op
        if write.outcome == "indefinite":
            # The write happened before this response, and so did the write whose value it saw.
            todo.append(replace(write, outcome="acknowledged", done=op.done))
    for value, seer in first_seen.items():
        if writes[value].outcome == "indefinite":
            certain.append(replace(writes[value], outcome="acknowledged", done=seer.done))
    return certain, None


class _Event:
    """The start or end of an operation, in a linked list that supports removing and restoring operations."""

    __slots__ = ("after", "before", "end", "number")

    def __init__(self, number: int, end: _Event | None) -> None:
        self.number = number
        self.end = end  # None if this event is itself an end.
        self.before: _Event | None = None
        self.after: _Event | None = None

    def lift(self) -> None:
        for event in (self, self.end):
            assert event is not None and event.before is not None
            event.before.after = event.after
            if event.after is not None:
                event.after.before = event.before

    def unlift(self) -> None:
        for event in (self.end, self):
            assert event is not None and event.before is not None
            event.before.after = event
            if event.after is not None:
                event.after.before = event


def _timeline(ops: Sequence[Op]) -> _Event:
    """Return the head of the event list. On a tie, starts come before ends, so that the operations overlap."""
    moments: list[tuple[float, int, int, _Event]] = []
    for number, op in enumerate(ops):
        end = _Event(number, None)
        moments.append((op.sent, 0, number, _Event(number, end)))
        moments.append((op.done, 1, number, end))
    head = last = _Event(-1, None)
    for _, _, _, event in sorted(moments, key=lambda m: m[:3]):
        last.after, event.before = event, last
        last = event
    return head


def _search(ops: Sequence[Op]) -> str | None:
    """Search for an order that respects real time and explains every result. Return where the longest one got stuck."""
    head = _timeline(ops)
    state: str | None = None
    taken = 0
    tried: set[tuple[int, str | None]] = set()
    path: list[tuple[_Event, str | None]] = []
    deepest, stuck = -1, ""
    event = head.after
    while head.after is not None:
        assert event is not None
        if event.end is not None:
            op = ops[event.number]
            after = _apply(op, state)
            grown = taken | 1 << event.number
            if after is not _IMPOSSIBLE and (grown, after) not in tried:
                tried.add((grown, after))
                path.append((event, state))
                state, taken = after, grown
                event.lift()
                event = head.after
            else:
                event = event.after
            continue
        # This is the end of an operation that has not been placed yet, so backtrack.
        if len(path) > deepest:
            deepest = len(path)
            last = f"; the last in order is {ops[path[-1][0].number]}" if path else ""
            stuck = f"no place in any order for {ops[event.number]}; the value would be {state}{last}"
        if not path:
            return stuck
        event, state = path.pop()
        taken &= ~(1 << event.number)
        event.unlift()
        event = event.after
    return None


_IMPOSSIBLE = "\0"


def _apply(op: Op, state: str | None) -> str | None:
    """Return the register's value after the operation, or _IMPOSSIBLE if its result contradicts the previous value."""
    if op.kind == "read":
        return state if op.value == state else _IMPOSSIBLE
    if op.kind == "swap" and op.expected != state:
        return _IMPOSSIBLE
    return op.value
