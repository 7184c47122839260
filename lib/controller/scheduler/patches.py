"""Brings a job's database to the schema of its package. All missing patches run in one transaction, or none.

Only one version of a job runs at a time, so no patch waits. `-- needs version N` only keeps out a package that lacks
this patch.
"""

from __future__ import annotations

import functools
from typing import Final

from controller.jobs.definition import Definition
from controller.leases import FencedDatabase
from controller.transactor import dry_run
from dbaccessor import errors
from dbaccessor.client.aio import schema
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.schema import Patch

_LEDGER: Final = "job"


def parse(definition: Definition) -> tuple[Patch, ...]:
    """Return the job's schema patches. Raises ValueError."""
    patches = tuple(schema.parse(name, text) for name, text in definition.patches)
    schema.check_numbers(patches)
    return patches


async def apply(
    database: Database | FencedDatabase, definition: Definition, deadline_seconds: float, *, rehearse: bool = False
) -> None:
    """Run the missing patches. To `rehearse` them is to roll them back. Idempotent. Raises DbAccessorError."""
    patches = parse(definition)
    done = await database.run(_done, read_only=True, deadline_seconds=deadline_seconds)
    if done == {patch.number: patch.digest for patch in patches}:
        return
    version = max((patch.needs for patch in patches), default=0)

    async def patch(tx: Transaction) -> None:
        breaking = f"SELECT name FROM {_LEDGER}_patch JOIN {_LEDGER}_needs USING (number) WHERE version > ?"
        if done and (name := (await tx.query(breaking, (version,))).scalar()):
            raise errors.Refused(
                f"{name} has run, and is marked as breaking this version: keep it, or restore a backup"
            )
        await schema.apply(tx, patches, own_version=version, lowest_version=version, ledger=_LEDGER)

    drops_tables = any(each.drops_tables for each in patches if each.number not in done)
    run = functools.partial(database.run, foreign_keys=not drops_tables, deadline_seconds=deadline_seconds)
    if rehearse:
        await dry_run(run, patch)
    else:
        await run(patch)


async def _done(tx: Transaction) -> dict[int, str]:
    if await schema.definition(tx, f"{_LEDGER}_patch") is None:
        return {}
    return dict((await tx.query(f"SELECT number, digest FROM {_LEDGER}_patch")).rows)
