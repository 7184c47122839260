"""A problem as it appears in the status document, and how it is made from its definition in the catalogue."""

from __future__ import annotations

import enum
import re
from collections.abc import Mapping
from typing import Any, Final, Literal, Self

import msgspec

from dbaccessor.problems import phrases

Level = Literal["blocked", "maintenance", "waiting", "active"]  # Juju's status names, the highest first.

_OPTIONAL: Final = re.compile(r"\[(\w+)\?([^|\]]*)\|?(.*?)\]")
SINGULAR: Final = {"s": "", "is": "is", "has": "has", "it": "it", "entries": "entry"}
PLURAL: Final = {"s": "s", "is": "are", "has": "have", "it": "them", "entries": "entries"}


class Seriousness(enum.StrEnum):
    """The order in which a status lists its problems. The two summaries are not problems, but have a place in it."""

    LOST_DATA = "lost-data"
    OUTAGE = "outage"
    MEMBER_SUMMARY = "member-summary"
    LOCAL = "local"
    FAULT = "fault"
    CAPACITY = "capacity"
    WORKLOAD = "workload"
    PRECAUTION = "precaution"
    CLUSTER_SUMMARY = "cluster-summary"
    NOTE = "note"


class Problem(msgspec.Struct, frozen=True, kw_only=True):
    """An occurrence of a problem. It carries its own texts, because its reader may be another version.

    `message` is the text and the remedy on one line. `code` is "" if its reporter is too old to send one.
    """

    code: str = ""
    seriousness: str = Seriousness.LOCAL.value
    level: Level = "waiting"
    text: str
    remedy: str = ""
    message: str = ""
    parameters: Mapping[str, str] = {}

    def __str__(self) -> str:
        return self.message or "; ".join(filter(None, (self.text, self.remedy)))

    def is_(self, *definitions: Definition) -> bool:
        return any(self.code == definition.code for definition in definitions)

    def replace(self, **changes: Any) -> Problem:
        return msgspec.structs.replace(self, **changes)

    def as_outage(self) -> Problem:
        """Return this problem as the reason why there is no quorum. If it has a remedy, an operator must act."""
        return self.replace(seriousness=Seriousness.OUTAGE.value, level="blocked" if self.remedy else "waiting")

    def about(self, subject: str) -> Problem:
        """Return this problem as a report on `subject`, such as another member."""
        return self.replace(text=f"{subject}: {self.text}", message=f"{subject}: {self}")


class Definition(enum.Enum):
    """The base class of the catalogue. Calling a member returns a Problem."""

    def __new__(cls, *_: object) -> Self:
        member = object.__new__(cls)
        member._value_ = len(cls.__members__)  # Otherwise, two equal definitions would be one member.
        return member

    def __init__(self, seriousness: Seriousness, level: Level, text: str, remedy: str = "") -> None:
        self.code = self.name.lower().replace("_", "-")
        self.seriousness = seriousness
        self.level: Level = level
        self.text = text
        self.remedy = remedy

    def __call__(self, conf: phrases.HasMode | None = None, /, **parameters: object) -> Problem:
        """Return the problem with these parameters, in the phrases of `conf`'s mode, or else in the charm's."""
        forms = SINGULAR if parameters.get("count", 1) == 1 else PLURAL
        values = {**vars(phrases.for_mode(conf)), **forms, **parameters}
        statement = fill(self.text, values)
        # On one line, a pronoun saves the room that the names would take a second time.
        short_remedy = fill(self.remedy, values | {"them": parameters.get("them") or forms["it"]})
        return Problem(
            code=self.code,
            seriousness=self.seriousness.value,
            level=self.level,
            text=statement.removesuffix(":"),
            remedy=fill(self.remedy, values | {"them": parameters.get("them") or parameters.get("names")}),
            message=(" " if self.text.endswith(":") else "; ").join(filter(None, (statement, short_remedy))),
            parameters={name: str(value) for name, value in parameters.items() if value},
        )


def fill(template: str, values: Mapping[str, object]) -> str:
    """Fill in a template of the catalogue. Values are inserted last, so brackets and braces in them are harmless."""
    return _OPTIONAL.sub(lambda part: part[2] if values.get(part[1]) else part[3], template).format_map(values)
