"""Keeps a remedy within reach when `juju status` cuts a message short. Pure."""

from __future__ import annotations

from typing import Final

MAX_CHARACTERS: Final = 120  # Juju replaces the end of a longer message with "...".
_VISIBLE_CHARACTERS: Final = MAX_CHARACTERS - len("...")


def with_pointer(message: str, pointer: str, used: int = 0) -> str:
    """Return the message, with `pointer` after its last visible clause if Juju would cut the message short.

    `pointer` says where to find the rest. `used` is the number of characters that precede the message on its line.
    """
    room = _VISIBLE_CHARACTERS - used - len(f" ({pointer})")
    if used + len(message) <= MAX_CHARACTERS or room < 0:
        return message
    for separator in ("; ", ": "):
        if (end := message.rfind(separator, 0, room + len(separator))) > 0:
            return f"{message[:end]} ({pointer}){message[end:]}"
    return f"{pointer}: {message}"
