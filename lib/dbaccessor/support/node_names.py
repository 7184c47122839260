"""Shortens raft node names in messages. Jobs import this module, so it uses only the standard library."""

from __future__ import annotations

import re

_NODE_NAME = re.compile(r"\bcontroller-(?:(\d+)-\d+|(\S+?)-\d{12,})\b")


def without_node_ids(text: str, noun: str = "controller") -> str:
    """Return the text with names as operators know them: `controller 2` instead of the raft name `controller-2-17`."""
    return _NODE_NAME.sub(rf"{noun} \1\2", text)
