"""The timeouts and messages that a planned stop uses to wait for scheduled runs (`controller.controllerd.drain`)."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

# For a stop that blocks a command, a hook or a reboot.
STOP_SECONDS: Final = 600.0
# A rolling restart blocks nothing, so it waits as long as a run may take by default.
REFRESH_SECONDS: Final = 3600.0


class DrainRequest(msgspec.Struct, frozen=True):
    """The body of POST /drain: how long the stop may wait, measured from its first request."""

    seconds: Annotated[float, msgspec.Meta(ge=0, le=REFRESH_SECONDS)] = STOP_SECONDS


class DrainState(msgspec.Struct, frozen=True, rename="kebab"):
    """Why a planned stop must wait, if it must. With `is_stopping`, controllerd exits automatically after the wait."""

    reason: str | None = None
    is_stopping: bool = False
