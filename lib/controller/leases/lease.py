"""The basic lease types: `Key` identifies a lease, `Token` numbers its claims, and `LeaseError` is the base error.

`controller.leases.observed_state` determines when a lease is free.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final, NamedTuple

# The namespace for workers that run on one controller at a time, for a model or for the whole cluster. The name of the
# lease is the uuid of that model or cluster.
SINGULAR_CONTROLLER: Final = "singular-controller"
# The namespace for jobs. Each job has its own lease, so that it can move independently of the others.
JOB: Final = "job"

_PART: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._:+@-]{0,127}")


@dataclass(frozen=True, order=True)
class Token:
    """A number that increases with every claim of a lease, to distinguish the current holder from earlier ones.

    A forced reconfiguration or a restore may roll `count` back, but it also increases the cluster's epoch. Tokens are
    compared by `epoch` first, so the next claim still gets a higher token.
    """

    epoch: int
    count: int

    def __str__(self) -> str:
        return f"{self.epoch}.{self.count}"


class Key(NamedTuple):
    namespace: str
    model: str
    name: str

    def __str__(self) -> str:
        return f"{self.namespace}/{self.model}/{self.name}"


class LeaseError(Exception):
    """Base class for this package's errors."""


class InvalidLease(LeaseError):
    """The request is invalid: it has an unknown namespace, an invalid name, or a duration that is out of range."""


class Denied(LeaseError):
    """Another controller holds the lease. `holder` is its id."""

    def __init__(self, key: Key, holder: str) -> None:
        super().__init__(f"{key} is held by controller {holder}")
        self.key = key
        self.holder = holder


class Lost(LeaseError):
    """This controller no longer holds the lease. The worker that needs the lease must stop writing and acting."""


class Fenced(LeaseError):
    """The database's `fence` table has a later holder's token, or no token. Nothing was written. Stop the worker."""


def check_names(key: Key, holder: str) -> None:
    """Raise InvalidLease unless the holder and every part of the key are valid names.

    A name starts with a letter or digit, followed by letters, digits or `._:+@-`.
    """
    parts = {"namespace": key.namespace, "model": key.model, "name": key.name, "holder": holder}
    for label, part in parts.items():
        if not _PART.fullmatch(part):
            rule = "use 1 to 128 letters, digits and ._:+@-, starting with a letter or digit"
            raise InvalidLease(f"{part!r} is not a valid {label} for a lease: {rule}")
    if key.namespace == SINGULAR_CONTROLLER and key.model != key.name:
        raise InvalidLease(f"{key}: in {SINGULAR_CONTROLLER}, a lease must be named after its model")
