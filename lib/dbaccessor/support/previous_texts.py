"""The texts that version 0.10.0 sends and matches instead of codes. Delete this module when it need not be running.

They cannot be reworded until then. This release sends a code beside each, and reads a text only if there is no code.
"""

from __future__ import annotations

from typing import Final

DEPARTED: Final = "has departed for good"
RETIRED: Final = "the authority that signed the certificate of"
TOO_FEW_VOTERS: Final = "they need 3 voters"
NOT_HA: Final = "not HA: may lose 0"
FAILED: Final = "failed:"
FATAL: Final = "fatal:"


def code_of(text: str) -> str:
    """Return the code that this release would have sent with a text from 0.10.0, or "" if none is needed."""
    if text.endswith(DEPARTED) or text.startswith(RETIRED):
        return "lost"
    if text.startswith(TOO_FEW_VOTERS):
        return "too-few-voters"
    return "failed" if text.startswith((FAILED, FATAL)) else ""
