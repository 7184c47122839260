"""Checks every SQL statement and database name before it is sent, and determines how to send the statement.

docs/reference/database.md lists what is refused, and why. The engine protects itself from every client
(engine/src/confinement.c, engine/src/budget.c), but these checks give clearer errors.
"""

from __future__ import annotations

import enum
import functools
import itertools
import re
import weakref
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from dbaccessor import errors
from dbaccessor.sql import counters, internal_tables, parameters, result_columns
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.tokens import Token, each, split, target
from dbaccessor.sql.values import Value

# The allowed database names. SQLite gives "" and ":memory:" a special meaning, and "X-wal" and "X-journal" belong to X.
_DATABASE: Final = re.compile(r"(?!.*-(?:journal|shm|wal)$)[A-Za-z0-9][A-Za-z0-9._-]{0,127}", re.IGNORECASE)
# SQLite compiles a chain of common table expressions by recursion, and has no limit of its own.
MAX_COMMON_TABLES: Final = 2000
# Their subqueries deepen that recursion, which takes quadratic time. This limits the sum of their depths.
MAX_SUBQUERY_LEVELS: Final = 4000
# FTS5 evaluates a chain of NOT by recursion.
MAX_NEGATIONS: Final = 50_000
_NEGATION: Final = re.compile(r"\bNOT\b")
VACUUM_IN_TRANSACTION: Final = "cannot VACUUM from within a transaction"  # This is SQLite's wording.
# Programs repeat their statements, and each layer parses them again. Longer statements use a cache bounded by size.
MAX_SHORT_CHARACTERS: Final = 2000
_MAX_LONG_CHARACTERS: Final = 2 << 20


class Kind(enum.Enum):
    """What a statement does, which decides how it is sent."""

    READ = "read"  # Yields rows and changes nothing.
    WRITE = "write"  # Yields no rows, unless it has RETURNING.
    SAVEPOINT = "savepoint"  # SAVEPOINT, RELEASE or ROLLBACK TO.
    CONTROL = "control"  # Begins or ends a transaction: only the transaction API sends it.


@dataclass(frozen=True)
class Statement:
    """A checked statement, with the properties that can be derived from its text."""

    verb: str
    kind: Kind
    sql: str
    """The text to send."""
    parameters: tuple[str | None, ...] = field(kw_only=True)
    inserts: bool = field(kw_only=True)
    """True if all rows that the statement affects are new. False for an upsert, which can also update old rows."""
    returning: bool = field(kw_only=True)
    temporary: bool = field(kw_only=True)
    """True if the statement may create something that lasts as long as its connection."""
    has_implicit_columns: bool = field(kw_only=True)
    """True if the schema determines the names or the number of the result's columns, as for `SELECT *`."""
    searches: bool = field(kw_only=True)
    """True if the statement uses MATCH, so that any of its strings may be a full-text query."""
    uses_schema: bool = field(kw_only=True)
    called_counters: frozenset[str] = field(kw_only=True)
    wants_types: bool = field(default=False, kw_only=True)
    wants_rowid: bool = field(default=False, kw_only=True)
    wants_own_rowid: bool = field(default=False, kw_only=True)

    @property
    def counts_rows(self) -> bool:
        """Return whether the node counts the rows that this statement changes. If not, it reports a stale count."""
        return self.verb in _COUNTED_VERBS

    @functools.cached_property
    def changes_setting(self) -> bool:
        """Return whether this is a pragma that counts as a query, but leaves a value on its connection."""
        head = list(itertools.islice(each(self.sql), 5)) if self.verb == "PRAGMA" else []  # PRAGMA main . name =
        return any(token.is_word(*_SETTINGS) for token in head[:-1])

    @functools.cached_property
    def with_types(self) -> Statement:
        """Return the same statement, for which the leader gives a `TypedResult`."""
        return replace(self, wants_types=self.returning or self.verb in ("SELECT", "VALUES"))

    @property
    def is_upsert(self) -> bool:
        return self.verb in ("INSERT", "REPLACE") and not self.inserts

    @functools.cached_property
    def with_rowid(self) -> Statement:
        """Return the same upsert, whose result has the rowid of the transaction's last insert, or 0."""
        return replace(self, wants_rowid=True)

    @functools.cached_property
    def with_own_rowid(self) -> Statement:
        """Return the same upsert, whose result has the rowid 0 unless this statement has inserted a row."""
        return replace(self, wants_rowid=True, wants_own_rowid=True)

    def bind(self, params: Parameters) -> tuple[Value, ...]:
        values = parameters.bind(self.parameters, params)
        self.check_values(values)
        return values

    def check_values(self, values: Sequence[Value]) -> None:
        """Raise Refused if a full-text search with these values has too many NOT operators."""
        if self.searches:
            _check_negations((self.sql, *values))

    def as_given(self, values: Sequence[Value]) -> Parameters:
        """Convert the result of `bind` back to a form that `bind` accepts."""
        if not any(self.parameters):
            return values
        return {name[1:]: value for name, value in zip(self.parameters, values, strict=False) if name}


_KINDS: Final = {
    **dict.fromkeys(("SELECT", "VALUES", "EXPLAIN", "PRAGMA"), Kind.READ),
    **dict.fromkeys(("INSERT", "REPLACE", "UPDATE", "DELETE", "CREATE", "ALTER", "DROP"), Kind.WRITE),
    **dict.fromkeys(("REINDEX", "ANALYZE", "VACUUM"), Kind.WRITE),
    **dict.fromkeys(("SAVEPOINT", "RELEASE"), Kind.SAVEPOINT),
    **dict.fromkeys(("BEGIN", "COMMIT", "END", "ROLLBACK"), Kind.CONTROL),
}
_VERBS_HINT: Final = "begin it with a keyword such as SELECT, INSERT, UPDATE, DELETE or CREATE"
_COUNTED_VERBS = frozenset({"INSERT", "REPLACE", "UPDATE", "DELETE"})
# These pragmas affect only the current transaction or connection.
_SETTINGS: Final = ("DEFER_FOREIGN_KEYS", "SECURE_DELETE")
# The only pragmas that are accepted. Other pragmas can change how a node stores data or takes locks. A pragma of the
# first set may have a value or the name of a table, a pragma of the second set may not.
_PRAGMAS_WITH_ARGUMENT = frozenset(
    {"FOREIGN_KEY_CHECK", "FOREIGN_KEY_LIST", "INDEX_INFO", "INDEX_LIST", "INDEX_XINFO", "INTEGRITY_CHECK"}
    | {"QUICK_CHECK", "TABLE_INFO", "TABLE_LIST", "TABLE_XINFO"}
    | set(_SETTINGS)
)
_PRAGMAS_WITHOUT_ARGUMENT = frozenset(
    {"APPLICATION_ID", "COMPILE_OPTIONS", "DATABASE_LIST", "ENCODING", "FOREIGN_KEYS", "FREELIST_COUNT"}
    | {"PAGE_COUNT", "PAGE_SIZE", "SCHEMA_VERSION", "USER_VERSION"}
)
# Pragmas that list what SQLite supports.
_LIST_PRAGMAS = frozenset({"COLLATION_LIST", "FUNCTION_LIST", "MODULE_LIST", "PRAGMA_LIST"})
# These last as long as the connection, which is therefore closed after the transaction. SQLite limits the depth of
# triggers, and undoes an ALTER TABLE after which it cannot read the schema.
_LASTING_PRAGMAS: Final = ("LEGACY_ALTER_TABLE", "RECURSIVE_TRIGGERS")
# The first two set a number in the database's header, which SQLite itself never reads.
_PRAGMAS_THAT_WRITE = frozenset({"APPLICATION_ID", "USER_VERSION", *_LASTING_PRAGMAS})
# The tables of all other pragmas, in any build of SQLite up to 3.53. A query of such a table runs the pragma.
_PRAGMA_TABLE: Final = re.compile(
    """pragma_(activate_extensions|analysis_limit|auto_vacuum|automatic_index|busy_timeout|cache_size|cache_spill
    |case_sensitive_like|cell_size_check|checkpoint_fullfsync|count_changes|data_store_directory|data_version
    |default_cache_size|delete_database|empty_result_callbacks|full_column_names|fullfsync|hard_heap_limit
    |ignore_check_constraints|incremental_vacuum|journal_mode|journal_size_limit|legacy_alter_table|legacy_file_format
    |lock_proxy_file|lock_status|locking_mode|max_page_count|mmap_size|optimize|parser_trace|query_only
    |read_uncommitted|recursive_triggers|reverse_unordered_selects|short_column_names|shrink_memory|soft_heap_limit
    |sql_trace|stats|synchronous|temp_store|temp_store_directory|threads|trusted_schema|vdbe_[a-z]+
    |wal_autocheckpoint|wal_checkpoint|writable_schema)""",
    re.IGNORECASE | re.VERBOSE,
)
# A client calls one of these to declare whether its connection writes.
TOKEN_FUNCTION: Final = "ha_controller_token"
WRITER_TOKEN_FUNCTION: Final = "ha_controller_writer_token"
# The proxy calls this on the connection of an application (`member.proxy.confinement`).
CONFINE_FUNCTION: Final = "ha_controller_confine"
# A transaction on the replica calls these on the leader (`client.local_transactions.leader_requests`).
GRANT_FUNCTION: Final = "ha_controller_grant"
WATCH_FUNCTION: Final = "ha_controller_watch"
EXPECT_FUNCTION: Final = "ha_controller_expect"
TIME_FUNCTION: Final = "ha_controller_time"
# A concurrent transaction calls these (`client.core.concurrent`).
BEGIN_CONCURRENT_FUNCTION: Final = "ha_controller_begin_concurrent"
END_CONCURRENT_FUNCTION: Final = "ha_controller_end_concurrent"
REPEAT_FUNCTION: Final = "ha_controller_repeat"
_OWN_FUNCTIONS: Final = (
    *(CONFINE_FUNCTION, TOKEN_FUNCTION, WRITER_TOKEN_FUNCTION, result_columns.FUNCTION, counters.FUNCTION),
    *(GRANT_FUNCTION, WATCH_FUNCTION, EXPECT_FUNCTION, TIME_FUNCTION),
    *(BEGIN_CONCURRENT_FUNCTION, END_CONCURRENT_FUNCTION, REPEAT_FUNCTION),
)
# FTS3's optimize() writes, and fts3_tokenizer() takes an address in the node's memory.
_FORBIDDEN_FUNCTIONS: Final = frozenset(map(str.upper, ("optimize", "fts3_tokenizer", *_OWN_FUNCTIONS)))
_AFTER_WITH = frozenset({"SELECT", "VALUES", "INSERT", "REPLACE", "UPDATE", "DELETE"})


def is_database_name(name: str) -> bool:
    return _DATABASE.fullmatch(name) is not None


def read(sql: str) -> Statement:
    """Check the statement, and return its description. Raises Refused with the reason."""
    return _read_short(sql) if len(sql) <= MAX_SHORT_CHARACTERS else _read_long(sql)


def check(sql: str, params: Parameters = ()) -> Statement:
    """Like `read`, but also check the parameters."""
    statement = read(sql)
    statement.bind(params)
    return statement


def savepoint_name(sql: str) -> str:
    """Return the name in this (checked) SAVEPOINT, RELEASE or ROLLBACK TO, as the statement spells it."""
    name = split(sql)[-1]
    return sql[name.start : name.end] if name.kind == "word" else name.text


def dropped_table(sql: str) -> str | None:
    """Return the name of the table that this (checked) statement drops, None for any other statement."""
    tokens = split(sql)
    if len(tokens) < 3 or [token.text for token in tokens[:2]] != ["DROP", "TABLE"]:
        return None
    return target(sql, "DROP")[1]


def _read(sql: str) -> Statement:
    if problem := parameters.text_problem(sql):
        raise errors.Refused(f"the statement {problem}")
    if sql.endswith("/*"):
        sql += " "  # Otherwise SQLite sees two operators, and the node a second statement.
    tokens = split(sql)
    words = [token for token in tokens if token.kind == "word"]
    if not words:
        raise errors.Refused("the statement is empty")
    if tokens[0].kind != "word":
        raise errors.Refused(f"a statement must begin with a keyword such as SELECT, not {tokens[0].text}")
    verb = _verb(words)
    if verb not in _KINDS:
        space = next((character for character in verb if character.isspace()), None)
        hint = f"replace the non-ASCII space (U+{ord(space):04X}) with an ordinary one" if space else _VERBS_HINT
        raise errors.Refused(f"unknown or unsupported SQL statement {verb}: {hint}")
    kind = _KINDS[verb]
    if verb == "PRAGMA":
        kind = _check_pragma(tokens)
    if verb == "ROLLBACK" and any(word.text == "TO" for word in words):
        kind = Kind.SAVEPOINT
    if verb == "EXPLAIN" and re.match("EXPLAIN (QUERY PLAN )?PRAGMA", " ".join(word.text for word in words[:4])):
        raise errors.Refused("EXPLAIN PRAGMA is not supported: SQLite executes many pragmas while compiling them")
    if verb == "VACUUM" and [token.text.upper() for token in tokens[1:]] not in ([], ["MAIN"]):
        raise errors.Refused("only a plain VACUUM is supported: to write a copy to a file, use `dbaccessor export`")
    _check_hidden_writes(tokens)
    internal_tables.check_statement(sql, tokens)
    _check_common_tables(tokens)
    returning = verb in _COUNTED_VERBS and any(word.text == "RETURNING" for word in words)
    has_do_update = any(a.text == "DO" and b.text == "UPDATE" for a, b in itertools.pairwise(words))
    return Statement(
        verb,
        kind,
        sql,
        parameters=parameters.find(tokens),
        inserts=verb in ("INSERT", "REPLACE") and not has_do_update,
        returning=returning,
        temporary=_is_temporary(verb, tokens),
        has_implicit_columns=verb == "SELECT" and result_columns.depend_on_schema(tokens),
        searches=any(word.text == "MATCH" for word in words),
        uses_schema=_uses_schema(verb, tokens),
        called_counters=counters.called_by(tokens),
    )


_read_short = functools.lru_cache(maxsize=256)(_read)
_long_cache: dict[str, Statement] = {}
# A caller that has read a statement in a thread keeps it, so that its event loop never has to read it again.
_long_in_use: weakref.WeakValueDictionary[str, Statement] = weakref.WeakValueDictionary()


def _read_long(sql: str) -> Statement:
    # There is no lock, because a fork could leave it locked. Each dict operation is atomic.
    if (statement := _long_cache.get(sql) or _long_in_use.get(sql)) is None:
        statement = _long_cache[sql] = _long_in_use[sql] = _read(sql)
        cached_sql = list(_long_cache)
        surplus = sum(map(len, cached_sql)) - _MAX_LONG_CHARACTERS
        for oldest in cached_sql:
            if surplus <= 0:
                break
            surplus -= len(oldest)
            _long_cache.pop(oldest, None)
    return statement


def _verb(words: Sequence[Token]) -> str:
    """Return the first word. If it is WITH, return the first later word in _AFTER_WITH that is outside parentheses."""
    first = words[0].text
    if first != "WITH":
        return first
    for word in words[1:]:
        if word.depth == 0 and word.text in _AFTER_WITH:
            return word.text
    raise errors.Refused("the statement begins with WITH, but has no SELECT, INSERT, UPDATE or other main clause")


def _is_temporary(verb: str, tokens: Sequence[Token]) -> bool:
    if verb != "CREATE":
        return verb == "PRAGMA" and any(token.is_word(*_LASTING_PRAGMAS) for token in tokens)
    names = [token.text.upper() for token in tokens]
    return bool({"TEMP", "TEMPORARY"} & {*names[1:2]}) or ("TEMP", ".") in itertools.pairwise(names)


def _check_pragma(tokens: Sequence[Token]) -> Kind:
    rest = tokens[3:] if len(tokens) > 2 and (tokens[2].kind, tokens[2].text) == ("other", ".") else tokens[1:]
    name = rest[0].text if rest and rest[0].kind == "word" else "without a plain name"
    if name in _PRAGMAS_WITH_ARGUMENT or (name in _PRAGMAS_WITHOUT_ARGUMENT | _LIST_PRAGMAS and len(rest) == 1):
        return Kind.READ
    if name in _PRAGMAS_THAT_WRITE and len(rest) > 1:
        return Kind.WRITE
    raise errors.Refused(f"PRAGMA {name.lower()} is not supported here, or not with a value")


def _check_hidden_writes(tokens: Sequence[Token]) -> None:
    """Refuse tables and functions that write inside a SELECT: the node would not replicate such a write."""
    for at, (token, after) in enumerate(itertools.zip_longest(tokens, tokens[1:])):
        if token.kind not in ("word", "quoted"):
            continue
        is_call = token.text.upper() in _FORBIDDEN_FUNCTIONS and after is not None and after.text == "("
        if _PRAGMA_TABLE.fullmatch(token.text) or (is_call and not is_table_name(tokens, at)):
            raise errors.Refused(
                f"{token.text.lower()} is not supported here; if it is only a string, pass it as a parameter"
            )


def is_table_name(tokens: Sequence[Token], at: int) -> bool:
    """Return whether SQLite's grammar rules out a function call at this position."""
    before = tokens[at - 1]
    if before.is_word("ON"):
        is_index = tokens[0].is_word("CREATE") and tokens[1].is_word("INDEX", "UNIQUE")
        return is_index and not before.depth
    return before.is_word("INTO", "TABLE", "VIEW", "EXISTS", "REFERENCES") or (before.kind, before.text) == (
        "other",
        ".",
    )


def _check_negations(values: Sequence[Value]) -> None:
    count = max(len(_NEGATION.findall(value)) for value in values if isinstance(value, str))
    if count > MAX_NEGATIONS:
        raise errors.Refused(
            f"the search uses NOT {count} times, but at most {MAX_NEGATIONS} are allowed; combine the terms, as in a"
            " NOT (b OR c)"
        )


def _check_common_tables(tokens: Sequence[Token]) -> None:
    depths: list[int] = []  # The nesting depth of the deepest SELECT in each common table expression.
    for before, token in itertools.pairwise(tokens):
        if token.text == "(" and before.is_word("AS", "MATERIALIZED"):
            depths.append(0)
        elif depths and token.is_word("SELECT"):
            depths[-1] = max(depths[-1], token.depth)
    remedy = "store partial results in a temporary table"
    if len(depths) > MAX_COMMON_TABLES:
        raise errors.Refused(
            f"the statement has {len(depths)} common table expressions, but at most {MAX_COMMON_TABLES} are allowed;"
            f" {remedy}"
        )
    if sum(depths) > MAX_SUBQUERY_LEVELS:
        raise errors.Refused(
            f"the statement's common table expressions have {sum(depths)} levels of subqueries in total, but at most"
            f" {MAX_SUBQUERY_LEVELS} are allowed; {remedy}"
        )


def _uses_schema(verb: str, tokens: Sequence[Token]) -> bool:
    """Return whether the statement may name something in the schema."""
    if verb in ("SELECT", "VALUES"):
        # Python would swallow a KeyboardInterrupt that arrives while it closes an unfinished generator.
        return bool([token for token in tokens if token.is_word("FROM", "IN")])
    return verb not in ("SAVEPOINT", "RELEASE", "ROLLBACK")
