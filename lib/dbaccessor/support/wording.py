"""Rewords our messages for their reader. Jobs import this module, so it uses only the standard library.

The source of a message says "controller", so search for that word where a user of the library reports "member". The
writer cannot choose the word: hactl and `dbaccessor status` show the same status, which may come from an older version.
"""

from __future__ import annotations

import re

_NODE_NAME = re.compile(r"\bcontroller-(?:(\d+)-\d+|(\S+?)-\d{12,})\b")
# The word "controller" in a sentence, but not in the name of a file, a node, a host, a unit or a database.
_NOUN = r"(?<![^\s(])(?<!database )(?<!cluster )controller(?! database| port \d)(?=(s|'s)?[,;:)]?(\s|$))"


def without_node_ids(text: str, noun: str = "controller") -> str:
    """Return the text with names as operators know them: `controller 2` instead of the raft name `controller-2-17`."""
    return _NODE_NAME.sub(rf"{noun} \1\2", text)


def with_noun(text: str, noun: str) -> str:
    """Return one of our sentences with this word wherever it calls a member a controller."""
    return re.sub(_NOUN, noun, text)


def in_member_words(text: str) -> str:
    """Return one of our sentences for a user of `connect` or `serve`: without "controller" and raft names."""
    return with_noun(without_node_ids(text), "member")
