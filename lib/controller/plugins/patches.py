"""Applies a plugin's schema patches, deferring any that would break its previous version while that may still run.

A patch is deferred if it begins with `-- needs version N`, or if it removes a table or a column. A plugin's versions
are unrelated to controllerd's, so N is not compared with anything, and the database does not record it.
"""

from __future__ import annotations

import dataclasses
import functools
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from controller.plugins.rollout import HAS_RUN
from controller.transactor import dry_run
from dbaccessor import errors
from dbaccessor.client.aio import schema
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import Databases, check_name
from dbaccessor.schema import Patch
from dbaccessor.sql import tokens

log = logging.getLogger(__name__)

_COLUMNS = (
    "SELECT lower(t.name), lower(c.name) FROM sqlite_schema AS t, pragma_table_xinfo(t.name) AS c"
    " WHERE t.type = 'table' AND t.name NOT LIKE 'sqlite\\_%' ESCAPE '\\'"
)


class Patcher:
    """Applies one plugin package's schema patches.

    `is_settled` returns whether all controllers run this release. Until they do, `note` receives each patch's outcome.
    """

    def __init__(self, is_settled: Callable[[], bool], note: Callable[[str, str | None], Awaitable[None]]) -> None:
        self.waiting: set[str] = set()  # The databases that have a deferred patch.
        self._is_settled = is_settled
        self._note = note
        self._reasons: dict[tuple[str, int, str], str | None] = {}

    async def create(
        self, databases: Databases, name: str, patches: Sequence[Patch] = (), **options: Any
    ) -> tuple[Patch, ...]:
        """Like `Databases.create`, but defer breaking patches until all controllers run this release."""
        check_name(name)
        schema.check_numbers(patches)
        unmarked = [dataclasses.replace(patch, needs=0) for patch in patches]
        is_settled = self._is_settled()
        applied_count = len(patches) if is_settled else await _count_applied(databases, name)
        for position, patch in enumerate(patches[applied_count:], applied_count):
            subject = f"patch {patch.name} of database {name}"
            if applied_count and (reason := await self._reason_to_wait(databases, name, patch)) is not None:
                await self._note(subject, f"has not run because {reason}: it is deferred until after the trial")
                await databases.create(name, unmarked[:position], **options)
                if name not in self.waiting:
                    log.info("%s is deferred until all controllers run this release, because %s", subject, reason)
                self.waiting.add(name)
                return tuple(patches[position:])
            await self._note(subject, HAS_RUN)  # Record this first, because the process may crash.
            try:
                await databases.create(name, unmarked[: position + 1], **options)
            except errors.Refused:
                await self._note(subject, None)
                raise
        await databases.create(name, unmarked, **options)
        self.waiting.discard(name)
        return ()

    async def _reason_to_wait(self, databases: Databases, name: str, patch: Patch) -> str | None:
        if patch.needs:
            return f"it needs version {patch.needs}"
        key = name, patch.number, patch.digest
        if key not in self._reasons:
            self._reasons[key] = await _describe_removal(databases, name, patch)
        return self._reasons[key]


async def _count_applied(databases: Databases, name: str) -> int:
    async def count(tx: Transaction) -> int:
        has_ledger = await schema.definition(tx, "schema_patch") is not None
        return int((await tx.query("SELECT count(*) FROM schema_patch")).scalar()) if has_ledger else 0

    return await databases.database(name).run(count, read_only=True) if name in await databases.names() else 0


async def _describe_removal(databases: Databases, name: str, patch: Patch) -> str | None:
    """Describe a column that the patch removes or renames, if any. The patch runs in a rolled-back transaction."""
    if not any(token.is_word("DROP", "RENAME") for sql in patch.statements for token in tokens.split(sql)):
        return None

    async def removed_columns(tx: Transaction) -> list[str]:
        before = await _columns(tx)
        for statement in patch.statements:
            await tx.execute(statement)
        return sorted(before - await _columns(tx))

    try:
        run = functools.partial(databases.database(name).run, foreign_keys=not patch.drops_tables, deadline_seconds=30)
        removed = await dry_run(run, removed_columns)
    except errors.LATER:
        raise
    except errors.Refused as error:
        raise type(error)(f"{patch.name}: {error}", code=error.code) from error
    return f"it removes the column {removed[0]}" if removed else None


async def _columns(tx: Transaction) -> set[str]:
    return {".".join(row) for row in (await tx.query(_COLUMNS)).rows}
