"""Formats SQL values for the shells and for control.socket."""

from __future__ import annotations

import math


def as_json(value: object) -> object:
    """Return the value in a form that JSON can express. JSON has neither bytes nor infinities."""
    if isinstance(value, bytes):
        return {"blob": value.hex()}
    return {"real": str(value)} if isinstance(value, float) and math.isinf(value) else value


def as_text(value: object) -> str:
    """Format a value that `as_json` returned."""
    match value:
        case str() | int():
            return str(value)
        case None:
            return "NULL"
        case {"blob": str(text)}:
            return f"x'{text}'"
        case {"real": str(text)}:
            return text
        case _:
            return str(value)
