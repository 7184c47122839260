"""Checks every SQL statement and database name before it is sent, because some would end the node's process.

docs/explanation/dangerous-requests.md lists what is refused. The checks also find mistakes that libdqlite does
not report: it ignores surplus parameters, reads missing parameters as NULL, and cuts text at NUL.
"""

from __future__ import annotations

import enum
import functools
import itertools
import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from dbaccessor import errors
from dbaccessor.dqlite.tokens import Token, split

# The allowed database names. "" and ":memory:" would end the node's process; "X-wal" and "X-journal" would open X.
_DATABASE: Final = re.compile(r"(?!.*-(?:journal|shm|wal)$)[A-Za-z0-9][A-Za-z0-9._-]{0,127}", re.IGNORECASE)
# SQLite's own limits (SQLITE_MAX_VARIABLE_NUMBER, SQLITE_MAX_SQL_LENGTH).
MAX_PARAMETERS = 32766
MAX_SQL_BYTES = 1_000_000
# Programs repeat their statements. The result of `_read` is cached for statements of up to this many characters.
_LONGEST_KNOWN = 2000


class Kind(enum.Enum):
    READ = "read"  # Yields rows and changes nothing: it goes through `query`.
    WRITE = "write"  # Yields no rows: it goes through `execute`.
    CONTROL = "control"  # Begins or ends a transaction: only the transaction API sends it.


@dataclass(frozen=True)
class Statement:
    verb: str
    kind: Kind
    parameters: int
    inserts: bool = field(default=False, compare=False)
    """True if all rows that the statement affects are new. False for an upsert, which can also update old rows."""

    @property
    def counts_rows(self) -> bool:
        """Return whether the node counts the rows that this statement changes. If not, it reports a stale count."""
        return self.verb in _COUNTED


_KINDS: Final = {
    **dict.fromkeys(("SELECT", "VALUES", "EXPLAIN", "PRAGMA"), Kind.READ),
    **dict.fromkeys(("INSERT", "REPLACE", "UPDATE", "DELETE", "CREATE", "ALTER", "DROP"), Kind.WRITE),
    **dict.fromkeys(("REINDEX", "ANALYZE", "VACUUM"), Kind.WRITE),
    **dict.fromkeys(("BEGIN", "COMMIT", "END", "ROLLBACK", "SAVEPOINT", "RELEASE"), Kind.CONTROL),
}
_COUNTED = frozenset({"INSERT", "REPLACE", "UPDATE", "DELETE"})
# The only pragmas that are accepted. Other pragmas can change how a node stores data or takes locks. A pragma of the
# first set may have a value or the name of a table, a pragma of the second set may not.
_PRAGMAS_OF_A_NAME = frozenset(
    {"FOREIGN_KEY_CHECK", "FOREIGN_KEY_LIST", "INDEX_INFO", "INDEX_LIST", "INDEX_XINFO", "INTEGRITY_CHECK"}
    | {"QUICK_CHECK", "TABLE_INFO", "TABLE_LIST", "TABLE_XINFO"}
    | {"DEFER_FOREIGN_KEYS", "SECURE_DELETE"}  # These two affect only the present transaction or connection.
)
_PRAGMAS_ALONE = frozenset(
    {"COMPILE_OPTIONS", "DATABASE_LIST", "ENCODING", "FOREIGN_KEYS", "FREELIST_COUNT"}
    | {"PAGE_COUNT", "PAGE_SIZE", "SCHEMA_VERSION", "USER_VERSION"}
)
# Pragmas that list what SQLite supports. They are accepted only as tables, such as `pragma_function_list`.
_LISTS = frozenset({"COLLATION_LIST", "FUNCTION_LIST", "MODULE_LIST", "PRAGMA_LIST"})
_PRAGMA_TABLE: Final = re.compile("pragma_(.*)", re.IGNORECASE | re.DOTALL)
# Refused column types: Dqlite sends their values in a special form, and aborts if a value does not fit that form.
_DEADLY_TYPES = frozenset({"BOOLEAN", "DATE", "DATETIME", "TIMESTAMP"})
# All column names of a result must fit into one page of 4 KiB, together with a header and one row.
_MAX_NAMES_BYTES = 3600
_AFTER_COLUMNS = frozenset(
    {"FROM", "WHERE", "GROUP", "HAVING", "WINDOW", "ORDER", "LIMIT", "UNION", "EXCEPT", "INTERSECT"}
)
_AFTER_WITH = frozenset({"SELECT", "VALUES", "INSERT", "REPLACE", "UPDATE", "DELETE"})


def is_database_name(name: str) -> bool:
    return _DATABASE.fullmatch(name) is not None


def check(sql: str, params: Sequence[object] = ()) -> Statement:
    """Check the statement and its parameters, and return its description. Raises Refused with the reason."""
    statement = _read_known(sql) if len(sql) <= _LONGEST_KNOWN else _read(sql)
    if isinstance(params, Mapping) or not hasattr(params, "__getitem__"):
        raise errors.Refused(f"the values are in a {type(params).__name__}, which has no order: give a tuple or a list")
    if len(params) != statement.parameters:
        raise errors.Refused(f"the statement has {statement.parameters} parameters, and {len(params)} values are given")
    for position, value in enumerate(params, 1):
        if problem := value_problem(value):
            raise errors.Refused(f"value {position}: {problem}")
    return statement


def fails_in_part(sql: str) -> bool:
    """Return whether this (checked) statement keeps its earlier changes if one of the later rows fails (OR FAIL)."""
    words = [token.text for token in split(sql) if token.kind == "word"]
    return ("OR", "FAIL") in itertools.pairwise(words)


def dropped_table(sql: str) -> str | None:
    """Return the name of the table that this (checked) statement drops, None for any other statement."""
    tokens = split(sql)
    if len(tokens) < 3 or [token.text for token in tokens[:2]] != ["DROP", "TABLE"]:
        return None
    last = tokens[-1]
    if last.kind == "word":
        return sql[last.start : last.end]
    quote = sql[last.start]  # Undo the doubling of quotes inside the name. Brackets have no such escape.
    return last.text if quote == "[" else last.text.replace(quote * 2, quote)


def _read(sql: str) -> Statement:
    if problem := _text_problem(sql):
        raise errors.Refused(f"the statement {problem}")
    if len(sql.encode()) > MAX_SQL_BYTES:
        raise errors.Refused(f"the statement is longer than {MAX_SQL_BYTES} bytes")
    tokens = split(sql)
    words = [token for token in tokens if token.kind == "word"]
    if not words:
        raise errors.Refused("the statement is empty")
    if tokens[0].kind != "word":
        raise errors.Refused(f"a statement begins with a verb such as SELECT, not with {tokens[0].text}")
    if any(token.text == "RETURNING" for token in words):
        raise errors.Refused(
            "RETURNING is not possible, because it can kill a node; query in the same transaction instead "
            '(a column of that name must be quoted: "returning")'
        )
    verb = _verb(words)
    if verb not in _KINDS:
        raise errors.Refused(f"{verb} is not a statement that can be sent")
    if verb in ("SELECT", "VALUES"):
        _check_names(sql, verb, tokens)
    if verb == "PRAGMA":
        _check_pragma(tokens, alone=len(words) == len(tokens))
    if verb == "EXPLAIN" and re.match("EXPLAIN (QUERY PLAN )?PRAGMA", " ".join(word.text for word in words[:4])):
        raise errors.Refused("EXPLAIN PRAGMA is not possible: SQLite executes many pragmas while it compiles them")
    _check_hidden_writes(tokens)
    if verb in ("CREATE", "ALTER"):
        _check_columns(tokens)
    if verb == "CREATE":
        _check_not_temporary(tokens)
    parameters = sum(token.kind == "mark" for token in tokens)
    if parameters > MAX_PARAMETERS:
        raise errors.Refused(f"{parameters} parameters are more than the {MAX_PARAMETERS} that are possible")
    updates = any(a.text == "DO" and b.text == "UPDATE" for a, b in itertools.pairwise(words))
    inserts = verb in ("INSERT", "REPLACE") and not updates
    return Statement(verb, _KINDS[verb], parameters, inserts)


_read_known = functools.lru_cache(maxsize=256)(_read)


def _verb(words: Sequence[Token]) -> str:
    """Return the first word. If it is WITH, return the first later word in _AFTER_WITH that is outside parentheses."""
    first = words[0].text
    if first != "WITH":
        return first
    for word in words[1:]:
        if word.depth == 0 and word.text in _AFTER_WITH:
            return word.text
    raise errors.Refused("the statement begins with WITH, but no SELECT, INSERT, UPDATE or other verb follows")


def _check_names(sql: str, verb: str, tokens: Sequence[Token]) -> None:
    """Refuse column names that do not fit into a page. The columns that `*` stands for are not counted."""
    size = 0
    for column in _result_columns(verb, tokens):
        if verb == "VALUES":
            name = "column0000"
        elif len(column) > 2 and column[-2].text == "AS":
            name = column[-1].text
        else:
            name = sql[column[0].start : column[-1].end] if column else ""
        size += len(name.encode()) // 8 * 8 + 8
    if size > _MAX_NAMES_BYTES:
        raise errors.Refused(f"the column names take {size} bytes, and at most {_MAX_NAMES_BYTES} are possible; use AS")


def _result_columns(verb: str, tokens: Sequence[Token]) -> list[list[Token]]:
    """Return the tokens of each result column of the outermost SELECT, or of the first row of VALUES."""
    begin = next(i for i, t in enumerate(tokens) if t.kind == "word" and t.text == verb and t.depth == 0)
    depth = 0 if verb == "SELECT" else 1
    columns: list[list[Token]] = [[]]
    before = tokens[begin]
    for token in tokens[begin + 1 :]:
        if token.depth < depth or (
            token.depth == 0 and token.kind == "word" and token.text in _AFTER_COLUMNS and before.text != "DISTINCT"
        ):
            break
        if token.text == "," and token.depth == depth and token.kind == "other":
            columns.append([])
        else:
            columns[-1].append(token)
        before = token
    return columns


def _check_not_temporary(tokens: Sequence[Token]) -> None:
    """Refuse temporary tables, because they exist on one connection only, and the next call may use another."""
    names = [t.text.upper() for t in tokens]
    if names[1] in ("TEMP", "TEMPORARY") or any(a == "TEMP" and b == "." for a, b in itertools.pairwise(names)):
        raise errors.Refused("temporary tables are not possible: connections are shared, and change with the leader")


def _check_pragma(tokens: Sequence[Token], *, alone: bool) -> None:
    name = tokens[1].text if len(tokens) > 1 and tokens[1].kind == "word" else "without a plain name"
    if name not in _PRAGMAS_OF_A_NAME and not (name in _PRAGMAS_ALONE and alone):
        raise errors.Refused(f"PRAGMA {name.lower()} is not possible here, or not with a value")


def _check_hidden_writes(tokens: Sequence[Token]) -> None:
    """Refuse tables and functions that write inside a SELECT: the node would not replicate such a write."""
    for token, after in itertools.zip_longest(tokens, tokens[1:]):
        if token.kind not in ("word", "quoted"):
            continue
        pragma = _PRAGMA_TABLE.fullmatch(token.text)
        if (pragma and pragma[1].upper() not in _PRAGMAS_OF_A_NAME | _PRAGMAS_ALONE | _LISTS) or (
            token.text.upper() == "OPTIMIZE" and after is not None and after.text == "("
        ):
            raise errors.Refused(f"{token.text.lower()} is not possible here; if it is only text, give it as a value")


def _check_columns(tokens: Sequence[Token]) -> None:
    """Refuse column types that make a node abort when a value of another type is read from the column.

    A column's definition follows "(", ",", ADD or COLUMN. Its first word is the column's name, the second is the type.
    """
    if not {"TABLE", "ALTER"} & {token.text for token in tokens[:3] if token.kind == "word"}:
        return
    for before, column, declared in zip(tokens, tokens[1:], tokens[2:], strict=False):
        if (
            before.text in ("(", ",", "ADD", "COLUMN")
            and column.kind in ("word", "quoted")
            and declared.kind in ("word", "quoted")
            and declared.text.upper() in _DEADLY_TYPES
        ):
            raise errors.Refused(
                f"column {column.text.lower()}: the type {declared.text.upper()} is not possible: reading a value of "
                "another type from it kills the node, and NULL arrives as 0 or ''; declare INTEGER or TEXT"
            )


def _text_problem(text: str) -> str | None:
    if "\0" in text:
        return "contains NUL, and would be cut there silently"
    try:
        text.encode()
    except UnicodeEncodeError:
        return "is not valid Unicode"
    return None


def value_problem(value: object) -> str | None:
    """Return why this value cannot be stored, None if it can."""
    match value:
        case None | bytes():
            return None
        case int():
            return None if -(2**63) <= value < 2**63 else f"{value} does not fit into 64 bits"
        case float():
            return "NaN would be stored as NULL" if math.isnan(value) else None
        case str():
            problem = _text_problem(value)
            return f"the text {problem}" if problem else None
        case _:
            return f"a {type(value).__name__} cannot be stored; give int, float, str, bytes or None"
