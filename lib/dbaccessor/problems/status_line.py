"""Orders problems, and renders them as one line that keeps the most serious within Juju's width. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, get_args

import msgspec

from dbaccessor.problems.catalogue import POINTER, Code
from dbaccessor.problems.problem import Level, Problem, Seriousness
from dbaccessor.support.sanitize import plain

MAX_BYTES: Final = 120  # Juju replaces the end of a longer message with "...".
_LEVELS: Final = get_args(Level)
_RANKS: Final = {seriousness.value: rank for rank, seriousness in enumerate(Seriousness)}
# A pointer would push the leader's name out of a stall's message. The others need none, or have one already.
_WITHOUT_POINTER: Final = (
    Code.STALL,
    Code.MEMBER,
    Code.CLUSTER,
    Code.NO_MARGIN,
    Code.LAST_BACKUP,
    Code.DATA_LOST_AND_MORE,
)


class Line(msgspec.Struct, frozen=True, omit_defaults=True):
    """One line in `juju status`, and the problems in it. If `level` is "blocked", `text` says what to do."""

    level: Level
    text: str
    problems: Sequence[Problem] = ()

    @property
    def as_shown(self) -> Line:
        """The part that the charm reports back to controllerd."""
        return Line(self.level, self.text)


def order(problems: Iterable[Problem | None]) -> list[Problem]:
    """Return the problems, the most serious first. Equally serious ones keep their order.

    A repeated problem appears once, with its highest seriousness and its highest level.
    """
    distinct: dict[tuple[str, str], Problem] = {}
    for problem in sorted(filter(None, problems), key=_rank):
        first = distinct.get(key := (problem.code, problem.text), problem)
        distinct[key] = first.replace(level=min(first.level, problem.level, key=_LEVELS.index))
    return sorted(distinct.values(), key=_rank)


def _rank(problem: Problem) -> tuple[int, int]:
    return _RANKS.get(problem.seriousness, len(_RANKS)), _LEVELS.index(problem.level)


def render(problems: Iterable[Problem | None], *, omit_consequences: bool = False) -> Line:
    """Return the line for one or more problems. It has the highest of their levels.

    With `omit_consequences`, a line that is not "active" has only the worst problem and the first of its level.
    """
    present = list(filter(None, problems))
    ordered = order(present)
    reason = min(present, key=lambda problem: _LEVELS.index(problem.level))
    if omit_consequences and reason.level != "active":
        ordered = order(
            [next(p for p in ordered if p.level != "active" or p.seriousness == Seriousness.OUTAGE), reason]
        )
    return Line(reason.level, _fit(ordered), ordered)


def _fit(problems: Sequence[Problem]) -> str:
    """Join the messages. If Juju would cut one short, put a pointer to the rest after its last visible clause."""
    messages = [plain(str(problem)).encode() for problem in problems]
    pointer = f" ({POINTER})".encode()
    used = 0
    for index, message in enumerate(messages):
        room = MAX_BYTES - len("...") - used - len(pointer)
        takes_pointer = not problems[index].is_(*_WITHOUT_POINTER)
        if takes_pointer and used + len(message) > MAX_BYTES and room >= 0:
            ends = (message.rfind(separator, 0, room + len(separator)) for separator in (b"; ", b": "))
            end = next((end for end in ends if end > 0), 0)
            messages[index] = message[:end] + pointer + message[end:] if end else f"{POINTER}: ".encode() + message
        used += len(message) + len("; ")
    return b"; ".join(messages).decode()
