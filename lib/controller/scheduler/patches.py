"""Applies a job's schema patches to its database. All missing patches run in one transaction.

The controllers' own patches can wait until all controllers have a certain version. A job's patches never wait, because
only one version of a job runs at a time. Here, the mark `-- needs version N` has only one effect: after the patch has
run, a package is refused unless one of its own patches has a mark of N or higher.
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

# The tables `job_patch` and `job_needs` in the job's database list the patches that have run.
_LEDGER: Final = "job"


def parse(definition: Definition) -> tuple[Patch, ...]:
    """Return the job's schema patches. Raises ValueError."""
    patches = tuple(schema.parse(name, text) for name, text in definition.patches)
    schema.check_numbers(patches)
    return patches


async def apply(
    database: Database | FencedDatabase, definition: Definition, deadline_seconds: float, *, roll_back: bool = False
) -> None:
    """Run the patches that the database lacks. Idempotent. Raises DbAccessorError.

    With `roll_back`, this only tests whether they would succeed.
    """
    patches = parse(definition)
    applied = await database.run(_read_applied_patches, read_only=True, deadline_seconds=deadline_seconds)
    if applied == {patch.number: patch.digest for patch in patches}:
        return
    # This is the highest mark among the patches, and not the version of the wheel. So no patch waits for a higher one.
    version = max((patch.needs for patch in patches), default=0)

    async def run_patches(tx: Transaction) -> None:
        if applied:
            await _refuse_outdated_package(tx, version)
        await schema.apply(tx, patches, own_version=version, lowest_version=version, ledger=_LEDGER)

    # A patch rebuilds a table by dropping it. With foreign keys on, that would delete the rows that refer to it.
    drops_tables = any(patch.drops_tables for patch in patches if patch.number not in applied)
    run = functools.partial(database.run, foreign_keys=not drops_tables, deadline_seconds=deadline_seconds)
    if roll_back:
        await dry_run(run, run_patches)
    else:
        await run(run_patches)


async def _refuse_outdated_package(tx: Transaction, version: int) -> None:
    sql = f"SELECT name FROM {_LEDGER}_patch JOIN {_LEDGER}_needs USING (number) WHERE version > ?"
    breaking_patch = (await tx.query(sql, (version,))).scalar()
    if breaking_patch:
        raise errors.Refused(
            f"{breaking_patch} has run and is marked as breaking this version: keep it, or restore a backup"
        )


async def _read_applied_patches(tx: Transaction) -> dict[int, str]:
    """Return the digest of each patch that has run, by the patch's number."""
    if await schema.definition(tx, f"{_LEDGER}_patch") is None:
        return {}
    return dict((await tx.query(f"SELECT number, digest FROM {_LEDGER}_patch")).rows)
