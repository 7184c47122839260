"""Runs generated cases through an interface and on a plain file, and requires the file's result or an error.

After an error, the data must be unchanged. Only the statements of an `executemany` or script that precede the failing
one may stay, and whatever the file also keeps.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from typing import Literal

from clusters.interfaces import WAIT_SECONDS, Asyncio, DbApi, Outcome, RejectedError
from dbaccessor import errors
from dbaccessor.client.aio.database import Database
from dbaccessor.sql.tokens import quoted
from dbaccessor.sql.values import InvalidText
from samples.random_cases import Call, execute, query

Ending = Literal["autocommit", "commit", "rollback"]

# Replacing this table's only row gives both sides the same counters.
SCHEMA = "CREATE TABLE latest_run (id INTEGER PRIMARY KEY, only UNIQUE DEFAULT 1);"
_TABLES = "SELECT name, wr FROM pragma_table_list WHERE schema = 'main' AND type IN ('table', 'virtual')"
_STORED_COLUMNS = "SELECT name FROM pragma_table_xinfo(?) WHERE hidden IN (0, 3) AND name != 'clock'"
_SHOWN_CHARACTERS = 600


class FileTwin:
    """A file with the same content as the cluster's database.

    `counts` has the number of calls that gave a result, that failed on both sides, and that only the cluster rejected.
    A mismatch saves the file's content from before the failed run as `saved`.
    """

    def __init__(self, file: DbApi, saved: Path) -> None:
        self.counts: collections.Counter[str] = collections.Counter()
        self._file = file
        self._saved = saved
        self._content_before = b""
        self._trail: list[str] = []
        self._tables: list[str] = []

    async def run(
        self, interface: DbApi | Asyncio, calls: list[Call], ending: Ending, *, foreign_keys: bool = True
    ) -> None:
        """Make the calls on both sides, up to the first one that leaves them with different counters."""
        foreign_keys = await self._file.set_foreign_keys(await interface.set_foreign_keys(foreign_keys))
        self._trail = [f"PRAGMA foreign_keys = {foreign_keys}"]
        has_writes = any(call.method != "query" for call in calls)
        self._content_before = self._file.connection.serialize() if has_writes else b""
        if has_writes:
            self._tables = self._affected_tables(calls)
            first = execute("REPLACE INTO latest_run (id) VALUES (?)", 1000 + self.counts.total())
            self._require(await self._compare(interface, first), "a plain write was rejected")
        if ending != "autocommit":
            self._trail.append("BEGIN")
            await interface.begin()
            await self._file.begin()
        for call in calls:
            if not await self._compare(interface, call):
                break
        if ending == "rollback":
            await self._compare_content(interface)
        if ending != "autocommit":
            await self._end(interface, commits=ending == "commit")
        if has_writes and ending != "rollback":
            await self._compare_content(interface)

    @contextlib.asynccontextmanager
    async def watching(self, database: Database, tables: Iterable[str]) -> AsyncIterator[None]:
        """Require that watches report each row that the block changes, or raise ChangesMissed."""
        watches = {table: database.watch(table) for table in tables}
        for watch in watches.values():
            await watch.start()
        before = {table: self._rows_by_key(table) for table in watches}
        yield
        for table, watch in watches.items():
            after = self._rows_by_key(table)
            changed = {key for key in before[table] | after if before[table].get(key) != after.get(key)}
            if not changed:
                continue
            marker = f"INSERT INTO {table} (id) VALUES (-1); DELETE FROM {table} WHERE id = -1"
            await database.executescript(marker, deadline_seconds=WAIT_SECONDS)
            exists = {}
            with contextlib.suppress(errors.ChangesMissed):
                async with asyncio.timeout(WAIT_SECONDS):
                    while (change := await anext(watch)).key != (-1,):
                        exists[change.key[0]] = change.operation != "delete"
                missed = [key for key in changed | exists.keys() if exists.get(key) != (key in after)]
                self._require(not missed, f"a watch on {table} missed the last change to the rows with ids {missed}")
                self.counts["complete watches"] += 1

    async def _compare(self, interface: DbApi | Asyncio, call: Call) -> bool:
        """Make one call on both sides. Return whether their counters are still comparable."""
        self._trail.append(f"{call.method}{call.arguments!r:.2000}")
        try:
            ours = await interface.run(call)
        except RejectedError as error:
            self._trail.append(f"# raised {error}")
            is_shared = await self._follow_failure(interface, call, error)
            self.counts["failures" if is_shared else "rejections"] += 1
            if call.method == "query":
                return True
            # After a foreign key violation, the file's `last_insert_rowid()` is the id of the row that it has undone.
            return is_shared and call.method != "executescript" and "FOREIGN KEY" not in str(error)
        earlier_rowid = self._last_rowid()
        try:
            theirs = await self._file.run(call)
        except RejectedError as error:
            self._require(False, f"the file raised {error}, but the cluster returned {ours!r:.{_SHOWN_CHARACTERS}}")
        is_ordered = call.method == "flush" or (call.method == "query" and "ORDER BY" in call.statements[0][0])
        self._require_equal("rows", _comparable(ours, is_ordered), _comparable(theirs, is_ordered))
        if theirs.rows or call.method == "query":  # On a file, ALTER TABLE has the columns of an internal check.
            self._require_equal("columns", [ours.columns], [theirs.columns])
        if theirs.rowcount is not None:
            self._require_equal("row counts", [ours.rowcount], [theirs.rowcount])
        self.counts["results"] += 1
        if "DO UPDATE" in str(call.statements) and self._last_rowid() == 0:
            return False  # The manual lists this difference: an upsert that inserts row 0 looks like one that updates.
        is_insert = "INTO" in call.statements[0][0].split()  # Other statements may insert into a shadow table.
        if is_insert and ours.rowid is not None and theirs.rowid not in (None, earlier_rowid):
            self._require_equal("rowids", [ours.rowid], [theirs.rowid])
        return True

    async def _follow_failure(self, interface: DbApi | Asyncio, call: Call, error: RejectedError) -> bool:
        """Give the file what the failed call has stored. Return whether the call also fails on the file."""
        if call.has_begin:
            await interface.end(commits=False)
        steps = [Call("execute", [statement]) for statement in call.statements]
        if call.method == "query":
            return not await self._file_accepts(steps)
        if call.method == "flush":
            self._require(not await self._file_accepts([call]), "only the cluster rejected the flush")
            return True
        stored = await self._content(interface)
        for index, step in enumerate(steps):
            if await self._content(self._file) == stored:
                is_autocommit = not self._file.connection.in_transaction
                self._file.connection.execute("SAVEPOINT trial")
                is_accepted = await self._file_accepts(steps[index:], undoes_failure=is_autocommit)
                if index and error.is_constraint:  # It has kept some rows, so it must keep all that the file does.
                    self._require_equal("data after the error", stored, await self._content(self._file))
                self._file.connection.execute("ROLLBACK TO trial")
                self._file.connection.execute("RELEASE trial")
                return not is_accepted
            if not await self._file_accepts([step]):
                break
        else:
            self._require(False, "the failed call changed data, but it succeeds on the file")
        self._require_equal("data after the error", stored, await self._content(self._file))
        return True

    async def _file_accepts(self, calls: list[Call], *, undoes_failure: bool = False) -> bool:
        """`undoes_failure` imitates a documented difference: outside a transaction, OR FAIL keeps none of its rows."""
        for call in calls:
            if undoes_failure:
                self._file.connection.execute("SAVEPOINT step")
            try:
                await self._file.run(call)
            except RejectedError:
                if undoes_failure:
                    self._file.connection.execute("ROLLBACK TO step")
                return False
        return True

    async def _end(self, interface: DbApi | Asyncio, *, commits: bool) -> None:
        self._trail.append("COMMIT" if commits else "ROLLBACK")
        try:
            await interface.end(commits=commits)
        except RejectedError as error:
            self._trail.append(f"# raised {error}")
            commits = False
        try:
            await self._file.end(commits=commits)
        except RejectedError as error:
            self._require(False, f"only the file raised {error}")

    def _affected_tables(self, calls: list[Call]) -> list[str]:
        """Return the tables that the calls name, and those that a foreign key or trigger connects to one of them."""
        objects = self._file.connection.execute("SELECT tbl_name, sql FROM sqlite_schema WHERE sql NOTNULL").fetchall()
        tables = {table for table, _ in objects}

        def named_in(sql: str) -> set[str]:
            return {table for table in tables if quoted(table) in sql or f" {table} " in f"{sql} "}

        named = named_in(" ".join(sql for call in calls for sql, _ in call.statements))
        groups = [{table} | named_in(sql) for table, sql in objects]
        return sorted(named.union(*(group for group in groups if group & named)))

    async def _content(self, interface: DbApi | Asyncio) -> list[str]:
        """Return the stored values of the affected tables. Text is read as bytes, which no interface may reject."""
        rows = []
        for table, lacks_rowid in sorted(self._file.connection.execute(_TABLES)):
            if table in self._tables:
                columns = [quoted(name) for (name,) in self._file.connection.execute(_STORED_COLUMNS, (table,))]
                terms = [f"typeof({c}), iif(typeof({c}) = 'text', CAST({c} AS BLOB), {c})" for c in columns]
                call = query(f"SELECT {', '.join(terms if lacks_rowid else ['rowid', *terms])} FROM {quoted(table)}")
                try:
                    rows += [f"{table}: {row}" for row in _comparable(await interface.run(call), False)]
                except RejectedError as error:
                    self._require(False, f"cannot read {table}: {error}")
        return rows

    async def _compare_content(self, interface: DbApi | Asyncio) -> None:
        self._require_equal("data", await self._content(interface), await self._content(self._file))

    def _last_rowid(self) -> int:
        return self._file.connection.execute("SELECT last_insert_rowid()").fetchone()[0]

    def _rows_by_key(self, table: str) -> dict[object, object]:
        return {row[0]: row for row in self._file.connection.execute(f"SELECT id, * FROM {table}")}

    def _require_equal(self, subject: str, ours: list[object], theirs: list[object]) -> None:
        if ours != theirs:
            only_ours = [each for each in ours if each not in theirs]
            only_theirs = [each for each in theirs if each not in ours]
            if only_ours or only_theirs:
                ours, theirs = only_ours, only_theirs
            shown = f"cluster: {ours!s:.{_SHOWN_CHARACTERS}}\nfile:    {theirs!s:.{_SHOWN_CHARACTERS}}"
            self._require(False, f"different {subject}\n{shown}")

    def _require(self, fact: object, problem: str) -> None:
        if not fact:
            self._saved.write_bytes(self._content_before or self._file.connection.serialize())
            raise AssertionError(
                "\n".join([problem, f"These calls ran on the content of {self._saved}:", *self._trail])
            )


def _comparable(outcome: Outcome, is_ordered: bool) -> list[str]:
    """Return the rows as strings, which unlike `==` distinguish 1 from 1.0, and invalid text from a blob."""
    rows = [
        repr([("invalid text", bytes(value)) if isinstance(value, InvalidText) else value for value in row])
        for row in outcome.rows
    ]
    return rows if is_ordered else sorted(rows)
