"""The state of one transaction of a DB-API connection. Jobs import this module too."""

from __future__ import annotations

from dataclasses import dataclass, field

from dbaccessor import errors
from dbaccessor.sql import statements
from dbaccessor.sql.statements import Statement


@dataclass(eq=False)
class TransactionState:
    """One transaction of a program. A session makes a new one at each `begin`, so nothing has to be reset.

    Only the session changes `is_open`. One store ends the transaction, so an exception cannot leave it half ended.
    Afterwards, only `commit_error`, `has_only_ddl` and `committed_names` still apply. Each kind of session adds fields
    in a subclass.
    """

    is_open: bool
    commit_error: errors.DbAccessorError | None = None
    """Why its commit has failed. A rollback or a later write clears this."""
    like_sqlite3: bool = False
    """Whether it ends after an error exactly if SQLite's does: at OR ROLLBACK, but not at a COMMIT that is refused."""
    is_deferred: bool = False
    """Whether its queries run on a snapshot until its first write. Otherwise any statement takes the write lock."""
    wants_lock: bool = False
    """Whether the program's present call writes, so that the queries which prepare for it need no snapshot."""
    savepoints: list[Statement] = field(default_factory=list)
    """Its savepoints, but only if the first one has begun the transaction."""
    sent_pragmas: dict[str, int | str] = field(default_factory=dict)
    has_inserted: bool = False
    """Whether the connection's last insert belongs to it, so that the leader knows `last_insert_rowid()`."""
    began_with_savepoint: bool = False
    """Whether the connection has begun it for a SAVEPOINT, at whose RELEASE sqlite3 would commit."""
    stored_by_sqlite3: str | None = None
    """Names the work that sqlite3 would have stored without a commit, for the warning at a rollback."""
    has_only_ddl: bool = False
    """Whether it has only DDL and queries, for which sqlite3 would have begun no transaction."""
    has_temporary: bool = False
    """Whether it has created a temporary table, view or trigger."""
    hidden_names: frozenset[str] = frozenset()
    """The permanent tables and views that its temporary ones hide."""
    committed_names: frozenset[str] = frozenset()
    """What `hidden_names` was when sqlite3 would last have committed."""


def savepoints_after(savepoints: list[Statement], statement: Statement) -> list[Statement]:
    """Return the savepoints that exist after a SAVEPOINT, RELEASE or ROLLBACK TO. Raises Refused."""
    if statement.verb == "SAVEPOINT":
        return [*savepoints, statement]
    name = statements.savepoint_name(statement.sql)
    for at in reversed(range(len(savepoints))):
        if statements.savepoint_name(savepoints[at].sql).encode().upper() == name.encode().upper():
            return savepoints[: at + (statement.verb == "ROLLBACK")]
    raise errors.Refused(f"no such savepoint: {name}", code=errors.ERROR)
