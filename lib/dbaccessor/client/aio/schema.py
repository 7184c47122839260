"""Applies numbered schema patches (NNNN-description.sql) in order, recording each in the transaction that runs it.

A patch runs once, possibly while the controllers are on two different versions. If the previous version would fail on
the patched tables, the first line of the patch must be `-- needs version N`. That patch and all later ones are then
deferred until every controller has reported version N (docs/reference/schema-patches.md).
"""

from __future__ import annotations

import functools
import hashlib
import itertools
import os
import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from importlib import resources
from importlib.resources.abc import Traversable
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.client.aio.transaction import Transaction, check_references
from dbaccessor.sql import counters, internal_tables, statements, tokens
from dbaccessor.sql.tokens import quoted as quoted
from dbaccessor.support.text import reader

_FILE: Final = re.compile(r"(\d{4})-[\w-]+\.sql", re.IGNORECASE)
# Some editors append .txt. Such a file is rejected, so that no patch is silently skipped.
_LOOKS_LIKE_PATCH: Final = re.compile(r"[^.].*\.sql(\.txt)?", re.IGNORECASE)
_MAX_PATCH_BYTES: Final = 64 << 20
_NEEDS: Final = re.compile(r"\s*--[ \t]*needs version ([0-9]+)[ \t\r]*(?:\n|\Z)")
# Matches misspelled "needs version" comments, so that `parse` can reject them. Otherwise the patch would not wait for
# older controllers to be upgraded.
_LOOKS_LIKE_NEEDS: Final = re.compile(r"needs?[\W_]*version", re.IGNORECASE)

_LEDGER: Final = re.compile(r"[a-z]+")
LEDGER_TABLES: Final = (
    "CREATE TABLE IF NOT EXISTS {}_patch (number INTEGER NOT NULL PRIMARY KEY, name TEXT NOT NULL, digest TEXT)",
    "CREATE TABLE IF NOT EXISTS {}_needs (number INTEGER NOT NULL PRIMARY KEY, version INTEGER NOT NULL)",
)


@dataclass(frozen=True)
class Patch:
    """One patch. `needs` is the version that every controller must report before the patch runs, 0 for none."""

    number: int
    name: str
    statements: tuple[str, ...]
    needs: int = 0

    @property
    def digest(self) -> str:
        """Return a checksum of the statements without their comments and line breaks."""
        return hashlib.sha256("\n".join(map(tokens.without_comments, self.statements)).encode()).hexdigest()

    @property
    def drops_tables(self) -> bool:
        return any(statements.dropped_table(statement) is not None for statement in self.statements)


def load(folder: str | os.PathLike[str] | Traversable) -> tuple[Patch, ...]:
    """Return the patches in a directory, in order. Raises ValueError for an invalid name, number or encoding."""
    if isinstance(folder, str | os.PathLike):
        folder = Path(folder)
    files = sorted((f for f in folder.iterdir() if _LOOKS_LIKE_PATCH.fullmatch(f.name)), key=lambda f: f.name)
    patches = tuple(parse(file.name, reader.read(file, _MAX_PATCH_BYTES)) for file in files)
    check_numbers(patches)
    return patches


def check_numbers(patches: Sequence[Patch]) -> None:
    """Raise ValueError unless the patches are numbered 1, 2, 3 and so on. A duplicate number would skip a patch."""
    if [p.number for p in patches] != list(range(1, len(patches) + 1)):
        raise ValueError(
            f"patches must be numbered consecutively from 0001, but found: {', '.join(p.name for p in patches)}"
        )


def parse(name: str, text: str) -> Patch:
    """Return the patch in `text`. Raises ValueError."""
    name_match = _FILE.fullmatch(name)
    if name_match is None:
        raise ValueError(f"{name} is not a valid patch name: expected NNNN-description.sql")
    needs_match = _NEEDS.match(text)
    body = text[needs_match.end() :] if needs_match else text
    for comment in tokens.comments(body):
        if _LOOKS_LIKE_NEEDS.search(comment):
            raise ValueError(f"{name}: {comment!r} must be the very first line, in the form `-- needs version N`")
    return Patch(int(name_match[1]), name, tuple(tokens.split_script(body)), int(needs_match[1]) if needs_match else 0)


def parts(patches: Sequence[Patch], done: Collection[int]) -> Iterator[tuple[Sequence[Patch], bool]]:
    """Yield the patches for each transaction, and whether foreign keys are on in that transaction.

    Foreign keys are off for patches that drop a table (docs/reference/schema-patches.md), and on for all others.
    """
    missing = [patch for patch in patches if patch.number not in done]
    for drops, group in itertools.groupby(missing, key=lambda patch: patch.drops_tables):
        yield patches[: list(group)[-1].number], not drops
    if not missing:
        yield patches, True


@functools.cache
def controller_patches() -> tuple[Patch, ...]:
    return load(resources.files("dbaccessor") / "schema")


async def apply(
    tx: Transaction, patches: Sequence[Patch], *, own_version: int, lowest_version: int, ledger: str = "schema"
) -> tuple[Patch, ...]:
    """Apply the missing patches. Return those that are deferred because other controllers run an older version.

    The tables `<ledger>_patch` and `<ledger>_needs` record which patches have run. Raises Refused if the database needs
    a newer version than `own_version`, if a patch fails, if the text of a patch has changed since it ran, or if a
    user's table has one of those names. For a patch that drops a table, run the transaction with `foreign_keys=False`,
    as `parts` indicates.
    """
    if not _LEDGER.fullmatch(ledger):
        raise ValueError(f"{ledger!r} is not a valid ledger name: use only the letters a-z")
    for name in _ledger_names(ledger):
        if (existing_sql := await definition(tx, name)) is not None and not internal_tables.is_own(existing_sql):
            if patches:
                raise internal_tables.taken(name)
            return ()
    for table in LEDGER_TABLES:
        await tx.execute(table.format(ledger))
    columns = (await tx.query(f"PRAGMA table_info({ledger}_patch)")).rows
    if "digest" not in [row[1] for row in columns]:  # The first release created the table without this column.
        await tx.execute(f"ALTER TABLE {ledger}_patch ADD COLUMN digest TEXT")
    required_version = (await tx.query(f"SELECT coalesce(max(version), 0) FROM {ledger}_needs")).scalar()
    if required_version > own_version:
        raise too_old(required_version, own_version)
    digests = {row[0]: row[1] for row in (await tx.query(f"SELECT number, digest FROM {ledger}_patch")).rows}
    for patch in patches:
        if patch.number in digests:
            await _check_digest(tx, patch, digests[patch.number], ledger)
    missing = [patch for patch in patches if patch.number not in digests]
    for position, patch in enumerate(missing):
        if patch.needs > lowest_version:
            return tuple(missing[position:])
        await _run(tx, patch, ledger)
    return ()


def _ledger_names(ledger: str) -> tuple[str, str]:
    return f"{ledger}_patch", f"{ledger}_needs"


async def definition(tx: Transaction, name: str) -> str | None:
    """Return the SQL that created the table, view or index with this name (case-insensitive), or None."""
    result = await tx.query("SELECT sql FROM sqlite_schema WHERE type != 'trigger' AND lower(name) = ?", (name,))
    return str(result.scalar()) if result.rows else None


def too_old(needed: int, own_version: int) -> errors.Refused:
    problem = f"the database requires version {needed}, but this is version {own_version}"
    return errors.Refused(f"{problem}: refresh this member")


async def _check_digest(tx: Transaction, patch: Patch, digest: object, ledger: str) -> None:
    """Raise Refused if the patch has changed since it was applied. Record its digest if the table has none yet."""
    if digest is None:
        await tx.execute(f"UPDATE {ledger}_patch SET digest = ? WHERE number = ?", (patch.digest, patch.number))
    elif digest != patch.digest:
        raise errors.Refused(
            f"{patch.name} has changed since it was applied to this database: restore its original text and put the"
            " change in a new patch"
        )


async def _run(tx: Transaction, patch: Patch, ledger: str) -> None:
    try:
        for statement in patch.statements:
            internal_tables.check_statement(statement, tokens.split(statement), _ledger_names(ledger))
            await _run_statement(tx, statement)
        if patch.drops_tables:
            await check_references(tx.query)
    except errors.Refused as error:
        raise type(error)(f"{patch.name}: {error}", code=error.code) from error
    await tx.execute(
        f"INSERT INTO {ledger}_patch (number, name, digest) VALUES (?, ?, ?)", (patch.number, patch.name, patch.digest)
    )
    if patch.needs:
        await tx.execute(f"INSERT INTO {ledger}_needs (number, version) VALUES (?, ?)", (patch.number, patch.needs))


async def _run_statement(tx: Transaction, statement: str) -> None:
    """Run the statement. Raise Refused if it drops a table and thereby deletes or changes rows in other tables."""
    table = statements.dropped_table(statement)
    if table is None:
        await tx.execute(statement)
        return
    row_count = (await tx.query(f"SELECT count(*) FROM {quoted(table)}")).scalar()
    expected_changes = (await tx.query(counters.READ_POOLED_TOTAL)).scalar() + row_count
    await tx.execute(statement)
    if (count := (await tx.query(counters.READ_POOLED_TOTAL)).scalar() - expected_changes) > 0:
        raise errors.Refused(
            f"dropping {table} would delete or change {count} rows in tables that reference it: run the transaction"
            " with foreign_keys=False"
        )


async def empty(tx: Transaction, *, kept_table: str | None = None) -> None:
    """Drop everything except `kept_table`. Run the transaction with `foreign_keys=False`."""
    # Do not overwrite the freed pages, or the transaction would be as large as the database. A leader of an earlier
    # version does that by default, and a caller may have asked for it on this connection.
    await tx.query("PRAGMA secure_delete = OFF")
    # Dropping a virtual table also drops the tables that hold its data. It must be opened for that, which may need a
    # view, an ordinary table or an older virtual table.
    is_virtual = "AND sql LIKE 'CREATE VIRTUAL%' ORDER BY rowid DESC"
    for kind, condition in (("TRIGGER", ""), ("TABLE", is_virtual), ("VIEW", ""), ("TABLE", "")):
        objects = await tx.query(
            "SELECT name FROM sqlite_schema WHERE type = ? AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' " + condition,
            (kind.lower(),),
        )
        for (name,) in objects.rows:
            if (kind, name) != ("TABLE", kept_table):
                await tx.execute(f"DROP {kind} {quoted(str(name))}")
    for (name,) in (await tx.query("SELECT name FROM sqlite_schema WHERE name GLOB 'sqlite_stat[1-4]'")).rows:
        await tx.execute(f"DROP TABLE {name}")
    if await definition(tx, "sqlite_sequence"):  # It cannot be dropped, and may have rows that belong to no table.
        await tx.execute("DELETE FROM sqlite_sequence")
    for pragma in ("user_version", "application_id"):
        await tx.execute(f"PRAGMA {pragma} = 0")
