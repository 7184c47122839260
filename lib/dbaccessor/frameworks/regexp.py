"""Defines the SQL function `regexp` for the node in this process. Like Django's, it treats numbers as text."""

from __future__ import annotations

from dbaccessor.dqlite.udf_bindings import Functions
from dbaccessor.frameworks.matching import search


def regexp(pattern: str | bytes | None, value: object) -> bool | None:
    if isinstance(pattern, bytes):
        raise TypeError("the REGEXP pattern must be a string")
    return None if pattern is None or value is None else search.is_found(pattern, str(value))


def define(functions: Functions) -> None:
    functions.create_function("regexp", 2, regexp, deterministic=True)
