"""Shortens raft node names in messages. Jobs import this module, so it uses only the standard library."""

from __future__ import annotations

import re
from collections.abc import Mapping

_NODE_NAME = re.compile(r"\bcontroller-(?:(\d+)-\d+|(\S+?)-\d{12,})\b")


def without_node_ids(text: str, noun: str = "controller", units: Mapping[str, str] = {}) -> str:
    """Return the text with names as operators know them: `controller 2` instead of the raft name `controller-2-17`.

    A controller whose id is in `units` gets the name of its Juju unit instead.
    """
    return _NODE_NAME.sub(lambda name: units.get(name[1]) or f"{noun} {name[1] or name[2]}", text)
