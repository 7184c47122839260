"""The state of one transaction of a DB-API connection. Jobs import this module too."""

from __future__ import annotations

from dataclasses import dataclass, field

from dbaccessor import errors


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
    savepoints: list[str] = field(default_factory=list)
    """The names of its savepoints, but only if the first one has begun the transaction."""
    sent_pragmas: dict[str, int | str] = field(default_factory=dict)
    has_inserted: bool = False
    """Whether the connection's last insert belongs to it, so that the leader knows `last_insert_rowid()`."""
    began_with_ddl: bool = False
    """Whether DDL has begun it, for which sqlite3 would have begun no transaction."""
    has_only_ddl: bool = False
    """Whether sqlite3 would have begun none for its later statements either."""
    has_temporary: bool = False
    """Whether it has created a temporary table, view or trigger."""
    hidden_names: frozenset[str] = frozenset()
    """The permanent tables and views that its temporary ones hide."""
    committed_names: frozenset[str] = frozenset()
    """What `hidden_names` was when sqlite3 would last have committed."""
