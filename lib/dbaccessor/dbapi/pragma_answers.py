"""Handles the pragmas defined in `pragmas`, and applies those that take effect immediately."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import ClassVar, Final

from dbaccessor.dbapi import case_sensitive_like, pragmas
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.dbapi.rewriting import Answer, Edit, Rewrite
from dbaccessor.dbapi.rules import Rules
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import internal_tables, statements, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.tokens import Token

WAIT_SECONDS: Final = 10
_MAX_PRAGMA_CHARACTERS: Final = 200


class PragmaTables(Rewrite):
    """Rejects the table-valued form of a per-connection pragma, which would describe a pooled connection."""

    triggers = tuple(f"pragma_{name}" for name in pragmas.SETTINGS)
    sees_definitions = True

    def applies_to(self, sql: str) -> bool:
        return not statements.read(sql).counts_rows  # The connection that runs a write has been sent the settings.

    def edits(self, sql: str, found: Sequence[Token]) -> Iterable[Edit]:
        for token in found:
            if (table := token.text.lower()) in self.triggers:
                pragma = table.removeprefix("pragma_")
                raise NotSupportedError(f"{table} cannot report this connection's setting: execute PRAGMA {pragma}")
        return ()


class PragmaQueries(Answer):
    """Runs a query in place of each pragma in `queries`."""

    triggers: ClassVar[tuple[str, ...]] = ("data_version", "table_list")
    queries: ClassVar[Mapping[str, str]] = {
        # Each write transaction adds a mark.
        "PRAGMA DATA_VERSION": f"SELECT coalesce(max(mark_number), 0) AS data_version FROM {internal_tables.MARKS}",
        "PRAGMA TABLE_LIST": f"SELECT * FROM pragma_table_list WHERE name NOT IN ({internal_tables.NAMES})",
    }

    def __init__(self, rules: Rules) -> None:
        self._rules = rules

    def result(self, sql: str) -> Result | None:
        if len(sql) >= _MAX_PRAGMA_CHARACTERS:
            return None
        words = " ".join(token.text.upper() for token in tokens.split(sql)).replace("MAIN . ", "")
        if (query := self.queries.get(words)) is None:
            return None
        self._rules.trace.show(sql)
        self._rules.transactions.expect_write(False)
        return Result(None, 0, self._rules.transactions.query(query))


class PragmaAnswers(Answer):
    """Handles per-connection pragmas."""

    triggers = ("pragma",)

    def __init__(self, rules: Rules) -> None:
        self._rules = rules

    def result(self, sql: str) -> Result | None:
        if (pragma := pragmas.parse(sql)) is None:
            return None
        self._rules.trace.show(sql)
        return Result(None, 0, self._apply(pragma))

    def _apply(self, pragma: pragmas.Pragma) -> Rows:
        session = self._rules.session
        transactions = self._rules.transactions
        values = transactions.settings.values
        lock_seconds = WAIT_SECONDS if session.lock_seconds is None else session.lock_seconds
        values.update(foreign_keys=int(session.foreign_keys), busy_timeout=round(lock_seconds * 1000))
        was_case_sensitive = values["case_sensitive_like"]
        rows = transactions.settings.apply(pragma)
        if pragma.name == "foreign_keys":
            self._rules.set_foreign_keys(bool(values["foreign_keys"]))
        elif pragma.name == "defer_foreign_keys":
            transactions.update_pragmas()  # It changes what COMMIT checks, so it cannot wait for a statement.
        elif pragma.name == "busy_timeout" and pragma.value is not None:
            session.lock_seconds = int(values["busy_timeout"]) / 1000
        elif values["case_sensitive_like"] and not was_case_sensitive:
            values["case_sensitive_like"] = 0  # It stays off if the check fails.
            case_sensitive_like.check_schema(transactions.query)
            values["case_sensitive_like"] = 1
        return rows
