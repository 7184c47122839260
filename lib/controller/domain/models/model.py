"""The model type, and the validation of model names and uuids."""

from __future__ import annotations

import re
import uuid as uuids
from dataclasses import dataclass
from typing import Final

from dbaccessor import errors

# The model of the controllers themselves. It exists from the beginning and cannot be destroyed.
CONTROLLER: Final = "controller"

ALIVE: Final = "alive"
DYING: Final = "dying"  # The model is being destroyed: nothing may be added to it.
DEAD: Final = "dead"  # The model has no machines left. Its database is deleted next, then its row.

# Juju's rule for names, with a maximum length.
_NAME: Final = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")


@dataclass(frozen=True)
class Model:
    """A model's row. `created` is in UTC. `owner` is the user who added it, or "" if it was added on a controller."""

    uuid: str
    name: str
    owner: str
    life: str
    created: str

    @property
    def database(self) -> str:
        return f"model-{self.uuid}"


def check_name(name: str) -> str:
    """Return `name` if it is a valid model name. Raises Refused otherwise."""
    if not _NAME.fullmatch(name):
        raise errors.Refused(
            f"{name!r} is not a valid model name: use up to 63 characters from a-z, 0-9 and '-', starting with a "
            "letter or digit"
        )
    if _is_uuid(name):
        raise errors.Refused(f"{name!r} is not a valid model name: it looks like a UUID")
    return name


def check_uuid(uuid: str) -> str:
    """Return `uuid` if it is a canonical UUID. Raises Refused otherwise."""
    if not _is_uuid(uuid):
        raise errors.Refused(f"{uuid!r} is not a valid UUID: expected 32 lowercase hexadecimal digits and four hyphens")
    return uuid


def no_such(name_or_uuid: str) -> str:
    """Return the error message for an unknown model."""
    return f"there is no model {name_or_uuid}"


def new_uuid() -> str:
    return str(uuids.uuid4())


def _is_uuid(text: str) -> bool:
    try:
        return str(uuids.UUID(text)) == text
    except ValueError:
        return False
