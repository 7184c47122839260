"""Keeps a database that an operator has dropped from coming back empty under a program that still uses it.

A *tombstone* in the controller database stops programs from creating it again. A *seal* in the emptied database stops
the connections that are already open: every commit inserts a mark (`dbaccessor.sql.marks`), and a trigger rejects that.
The seal has an incarnation that no row of `namespace_list` has, so the next creation removes it. An import keeps it
until the database is listed.
"""

from __future__ import annotations

import secrets
from typing import Final

from dbaccessor import errors
from dbaccessor.client.aio import reservations, schema
from dbaccessor.client.aio.transaction import Transaction
from dbaccessor.sql.internal_tables import CREATE_FENCE, FENCE, MARKS

TABLE: Final = "namespace_dropped"
_SEAL: Final = "schema_dropped"
IS_SEAL: Final = f"name = '{_SEAL}' AND tbl_name = '{MARKS}'"
IS_SEALED: Final = f"EXISTS (SELECT 1 FROM sqlite_schema WHERE {IS_SEAL})"


async def names(tx: Transaction) -> list[str]:
    """Return the names that have a tombstone. `tx` is a transaction on the controller database."""
    if await schema.definition(tx, TABLE) is None:
        return []
    return [str(name) for (name,) in await tx.query(f"SELECT namespace FROM {TABLE} ORDER BY namespace")]


async def add(tx: Transaction, name: str, incarnation: str) -> None:
    """Replace this incarnation's row with a tombstone, which lasts until the name is listed again."""
    await tx.execute(f"CREATE TABLE IF NOT EXISTS {TABLE} (namespace TEXT NOT NULL PRIMARY KEY)")
    await tx.execute(
        f"CREATE TRIGGER IF NOT EXISTS {TABLE}_end AFTER INSERT ON namespace_list"
        f" BEGIN DELETE FROM {TABLE} WHERE namespace = new.namespace; END"
    )
    delete_sql = "DELETE FROM namespace_list WHERE namespace = ? AND incarnation = ?"
    if (await tx.execute(delete_sql, (name, incarnation))).rows_affected:
        await tx.execute(f"INSERT INTO {TABLE} VALUES (?)", (name,))


async def is_sealed(tx: Transaction) -> bool:
    return bool((await tx.query(f"SELECT {IS_SEALED}")).scalar())


async def seal(tx: Transaction, incarnation: str | None = None) -> None:
    """Empty the database, and reject every commit after this one. Run the transaction with `foreign_keys=False`."""
    # Without its marks, a client would commit without inserting one.
    await schema.empty(tx, kept_table=MARKS)
    await tx.execute(CREATE_FENCE)
    await tx.execute(f"INSERT INTO {FENCE} VALUES (?)", (incarnation or f"dropped-{secrets.token_hex(8)}",))
    own_mark = (await tx.query(f"SELECT max(mark_number) + 1 FROM {MARKS}")).scalar()
    await tx.execute(
        f"CREATE TRIGGER {_SEAL} BEFORE INSERT ON {MARKS} WHEN new.mark_number > {own_mark:d}"
        f" BEGIN SELECT RAISE(ABORT, '{errors.DROPPED}'); END"
    )


async def unseal(tx: Transaction) -> None:
    if await is_sealed(tx):
        await tx.execute(f"DROP TRIGGER {_SEAL}")


async def explain_absence(tx: Transaction, name: str) -> errors.NoDatabase:
    """Return the error for a database that is not listed. `tx` is a transaction on the controller database."""
    if await reservations.is_reserved(tx, name):
        reason = reservations.unfinished(name)
    elif name in await names(tx):
        reason = f"it was dropped; to use the name again, run `dbaccessor create-database DIRECTORY {name}`"
    else:
        reason = "check the name, or create it with `dbaccessor create-database` or `create_database` on a member"
    return errors.NoDatabase(f"there is no database {name!r}: {reason}")
