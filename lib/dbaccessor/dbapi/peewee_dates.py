"""Rewrites peewee's `date_part` and `date_trunc` (the Python functions behind `.year` and `.truncate()`) as SQL."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from dbaccessor.dbapi import built_ins, rewriting
from dbaccessor.dbapi.rewriting import Edit
from dbaccessor.sql import tokens
from dbaccessor.sql.tokens import Token

_RESULT_TYPES: Final = {"DATE_PART": "INTEGER", "DATE_TRUNC": "TEXT"}
# The strftime format for each function and unit.
_FORMATS: Final = {
    "DATE_PART": {"year": "%Y", "month": "%m", "day": "%d", "hour": "%H", "minute": "%M", "second": "%S"},
    "DATE_TRUNC": {
        "year": "%Y-01-01 00:00:00",
        "month": "%Y-%m-01 00:00:00",
        "day": "%Y-%m-%d 00:00:00",
        "hour": "%Y-%m-%d %H:00:00",
        "minute": "%Y-%m-%d %H:%M:00",
        "second": "%Y-%m-%d %H:%M:%S",
    },
}
# The rest of a CASE expression that gives strftime the timestamp that peewee would parse. peewee ignores anything after
# the seconds, and gives a bare time the default date of `strptime`. Its versions disagree on other formats, so those
# raise an error. SQL has no function for raising one, but the error for an invalid JSON path quotes the path.
_MOMENT: Final = (
    ", '') IN ('', 0) THEN NULL"
    " WHEN {value} GLOB '????-??-??[ T]??:??:??*' OR {value} GLOB '????-??-??[ T]??:??' OR {value} GLOB '????-??-??'"
    " THEN substr({value}, 1, 19)"
    " WHEN {value} GLOB '??:??:??*' OR {value} GLOB '??:??' THEN '1900-01-01 ' || substr({value}, 1, 8)"
    " ELSE json_extract('0', '{name} needs the form YYYY-MM-DD HH:MM:SS on a cluster, not ' || {value}) END"
)


class PeeweeDates(rewriting.Substitute):
    """Replaces calls to either function, provided that its definition is peewee's own."""

    triggers = ("date_part", "date_trunc")

    def __init__(self) -> None:
        self._names: set[str] = set()

    def offer(self, name: str, function: object) -> bool:
        self._names.discard(name.upper())
        if _is_original(name, function):
            self._names.add(name.upper())
        return name.upper() in self._names

    @property
    def is_active(self) -> bool:
        return bool(self._names)

    def edits(self, sql: str, found: Sequence[Token]) -> Iterator[Edit]:
        return _edits(sql, found, self._names)


def _is_original(name: str, function: object) -> bool:
    """Return whether this is peewee's own function of that name."""
    return name.upper() in _FORMATS and built_ins.origin(function) == ("peewee", f"_sqlite_{name.lower()}")


def _edits(sql: str, sql_tokens: Sequence[Token], names: Collection[str]) -> Iterator[Edit]:
    for index, name in enumerate(sql_tokens):
        if name.is_word(*names) and (call := rewriting.call_with_two_arguments(sql_tokens, index)):
            comma, closing = call
            cases = " ".join(f"WHEN '{unit}' THEN '{form}'" for unit, form in _FORMATS[name.text].items())
            value = rewriting.repeatable(sql, sql_tokens, comma.end, closing.start)
            value = rewriting.apply(value, _edits(value, tokens.split(value), names))
            moment = _MOMENT.format(value=value, name=name.text.lower())
            # The + removes the affinity of CAST, because the result of a function has none.
            yield Edit(name.start, sql_tokens[index + 1].end, f"(+CAST(/*{name.text}*/strftime(CASE ")
            yield Edit(comma.start, comma.end, f" {cases} END, CASE WHEN coalesce(")
            yield Edit(closing.start, closing.end, f"{moment}) AS {_RESULT_TYPES[name.text]}))")
