"""Defines SQLAlchemy's SQL function `regexp` for the node in this process."""

from __future__ import annotations

import re

from dbaccessor.dqlite.functions import FUNCTIONS


def _regexp(pattern: str, text: str | None) -> bool | None:
    return None if text is None else re.search(pattern, text) is not None


FUNCTIONS.create_function("regexp", 2, _regexp, deterministic=True)
