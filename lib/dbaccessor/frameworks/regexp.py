"""Defines SQLAlchemy's SQL function `regexp` for the node in this process."""

from __future__ import annotations

from dbaccessor.dqlite.udf_bindings import FUNCTIONS
from dbaccessor.frameworks.matching import search


def _regexp(pattern: str, text: str | None) -> bool | None:
    return None if text is None else search.is_found(pattern, text)


FUNCTIONS.create_function("regexp", 2, _regexp, deterministic=True)
