"""The patches that create this package's tables, in the `controller` database and in the database of each model.

They are numbered separately from dbaccessor's own patches, and recorded in the table `application_patch`.
`dbaccessor.schema` describes what a patch may do.
"""

from __future__ import annotations

import functools
from importlib import resources
from typing import Final

from dbaccessor import schema
from dbaccessor.schema import Patch

__all__ = ["LEDGER", "VERSION", "controller_patches", "model_patches"]

LEDGER: Final = "application"

# The schema version that this program supports. If a release adds a patch with `needs version N`, set N here.
# Version 3 has no such patch. It tells the other controllers that this one reports the presence of its agents.
VERSION: Final = 3


@functools.cache
def controller_patches() -> tuple[Patch, ...]:
    """Return the patches that this package adds to dbaccessor's own, for the `controller` database."""
    return schema.load(resources.files(__name__) / "controller")


@functools.cache
def model_patches() -> tuple[Patch, ...]:
    return schema.load(resources.files(__name__) / "model")
