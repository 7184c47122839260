"""Lists the SQL functions that members have, and recognizes the frameworks' own Python versions of them.

Python's SQLite may lack many of these, and asking the leader would cost a request for each function that a program
defines. A test compares the lists with the engine.
"""

from __future__ import annotations

import random
import types
from collections.abc import Callable, Collection
from typing import Final

from dbaccessor.dbapi import rewriting
from dbaccessor.dbapi.exceptions import REMOTE, NotSupportedError
from dbaccessor.sql import internal_tables
from dbaccessor.sql.rows import Rows

DJANGO_MODULE: Final = "django.db.backends.sqlite3._functions"

_OF_SQLITE: Final = """
    -> ->> abs acos acosh asin asinh atan atan2 atanh avg bm25 ceil ceiling changes char coalesce concat concat_ws cos
    cosh count cume_dist current_date current_time current_timestamp date datetime degrees dense_rank exp first_value
    floor format glob group_concat hex highlight if ifnull iif instr json json_array json_array_insert json_array_length
    json_error_position json_extract json_group_array json_group_object json_insert json_object json_patch json_pretty
    json_quote json_remove json_replace json_set json_type json_valid jsonb jsonb_array jsonb_array_insert jsonb_extract
    jsonb_group_array jsonb_group_object jsonb_insert jsonb_object jsonb_patch jsonb_remove jsonb_replace jsonb_set
    julianday lag last_insert_rowid last_value lead length like likelihood likely ln load_extension log log10 log2 lower
    ltrim match matchinfo max median min mod nth_value ntile nullif octet_length offsets optimize percent_rank
    percentile percentile_cont percentile_disc pi pow power printf quote radians random randomblob rank replace round
    row_number rtreecheck rtreedepth rtreenode rtrim sign sin sinh snippet soundex sqrt strftime string_agg substr
    substring subtype sum tan tanh time timediff total total_changes trim trunc typeof unhex unicode unistr unistr_quote
    unixepoch unlikely upper zeroblob
"""
# `dbaccessor.frameworks.django_functions` defines these.
_OF_DJANGO: Final = """
    any_value bit_and bit_or bit_xor bitxor cot lpad md5 rand regexp repeat reverse rpad sha1 sha224 sha256 sha384
    sha512 stddev_pop stddev_samp uuidv4 uuidv7 var_pop var_samp
"""
_DJANGO_NAMES: Final = frozenset(_OF_DJANGO.split())
_NAMES: Final = _DJANGO_NAMES | frozenset(_OF_SQLITE.split())
_PREFIXES: Final = ("django_", "fts3", "fts5", "geopoly_", "ha_controller_", "sqlite_")
_COLLATIONS: Final = ("BINARY", "NOCASE", "RTRIM")


def is_collation(name: str) -> bool:
    return str.upper(name) in _COLLATIONS


def check_schema(query: Callable[..., Rows], names: Collection[str]) -> None:
    """Raise NotSupportedError if the schema uses one of these built-ins, whose names are in upper case.

    A statement can then use the built-in without naming it, as through a column, an index, a view or a trigger.
    """
    if not names:
        return
    mentions = " OR ".join(["instr(upper(sql), ?)"] * len(names))
    for dependent, sql in query(f"SELECT name, sql FROM sqlite_schema WHERE {mentions}", *sorted(names)):
        is_internal = internal_tables.is_own(sql) or internal_tables.is_internal_trigger(sql)
        if not is_internal and (name := rewriting.called(sql, names)):
            raise NotSupportedError(
                f"{dependent} would keep using the built-in {name}, because {REMOTE}: remove yours, or rename it"
            )


def is_overridden_by(name: str, implementation: object) -> bool:
    """Return whether members have a function of this name, and `implementation` may give other results than it."""
    name = str.lower(name)
    if implementation is None or not (name in _NAMES or name.startswith(_PREFIXES)):
        return False
    if name in _DJANGO_NAMES or name.startswith("django_"):
        return origin(implementation)[0] != DJANGO_MODULE and (name, implementation) != ("rand", random.random)
    return True


def origin(implementation: object) -> tuple[object, str]:
    """Return the module and the name of a function or class. A wrapper's are its own, even with `functools.wraps`."""
    if isinstance(implementation, types.FunctionType):
        return implementation.__globals__.get("__name__"), implementation.__code__.co_name
    if isinstance(implementation, type):
        return implementation.__module__, implementation.__name__
    return None, ""
