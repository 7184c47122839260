"""Substitutes the member's `regexp` for those of Django, SQLAlchemy, peewee and MLflow, which are all `re.search`."""

from __future__ import annotations

import types
from collections.abc import Iterator, Sequence
from typing import Final

from dbaccessor.dbapi import built_ins, rewriting
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.dbapi.rewriting import Edit
from dbaccessor.sql.tokens import Token

REGEXP: Final = "REGEXP"
# The module and the name of each function.
_KNOWN: Final = (
    (built_ins.DJANGO_MODULE, "_sqlite_regexp"),
    ("sqlalchemy.dialects.sqlite.pysqlite", "regexp"),
    ("playhouse.sqlite_ext", "_sqlite_regexp"),
    ("peewee", "_sqlite_regexp"),
    ("mlflow.store.db.utils", "regexp"),
)
_MAY_BE_FALSE_FOR_NULL: Final = ("peewee", "mlflow.store.db.utils")
_PLAIN_REGEXP: Final = (
    "the leader cannot call your regexp here: use the form (x) REGEXP (pattern), outside schema definitions"
)


class Regexp(rewriting.Rewrite):
    """Makes REGEXP false for NULL, as in peewee 4 and MLflow. The member's NULL would make NOT REGEXP skip the row."""

    triggers = ("regexp",)
    sees_definitions = True

    def __init__(self) -> None:
        self._is_false_for_null = False

    def offer(self, function: object) -> bool:
        """Record a new definition of `regexp`, and return whether the member's replaces it."""
        self._is_false_for_null = False
        if not is_known(function):
            return False
        assert isinstance(function, types.FunctionType)
        self._is_false_for_null = function.__module__ in _MAY_BE_FALSE_FOR_NULL and function("", None) is False
        return True

    @property
    def is_active(self) -> bool:
        return self._is_false_for_null

    def edits(self, sql: str, found: Sequence[Token]) -> Iterator[Edit]:
        if rewriting.has_quoted_call(found, REGEXP):
            raise NotSupportedError(_PLAIN_REGEXP)
        # The SQL comments let `rewriting.original_name` distinguish the edits from the program's own text.
        padded = [*found, *[Token("end", "", -1, len(sql), len(sql))] * 3]
        for at in (at for at, token in enumerate(found) if token.is_word(REGEXP)):
            if found[0].is_word("CREATE", "ALTER"):
                raise NotSupportedError(_PLAIN_REGEXP)
            if call := rewriting.call_with_two_arguments(found, at):
                yield Edit(found[at].start, found[at].start, "coalesce(/*regexp*/")
                yield Edit(call[1].end, call[1].end, ", /*regexp*/0)")
                continue
            after = rewriting.skip_pattern(padded, at + 1, _PLAIN_REGEXP)
            if padded[after].kind not in ("word", "quoted", "end") and padded[after].text not in ",)=!":
                raise NotSupportedError(_PLAIN_REGEXP)
            end = padded[after - 1].end
            # IS has the precedence of REGEXP, so it applies to the whole comparison.
            yield Edit(end, end, " IS NOT /*regexp*/(0)" if found[at - 1].is_word("NOT") else " IS /*regexp*/(1)")


def is_known(function: object) -> bool:
    """Return whether this is a framework's own `regexp`."""
    return built_ins.origin(function) in _KNOWN
