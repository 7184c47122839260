"""An embedded member that executes commands from standard input: writing_member.py STATE_DIR.

- `settle` waits until there are three voters.
- `write` writes one row within five seconds, and `hurry` within just over one second.
- `hold` keeps a transaction open until the next line. `block` does the same, and also blocks its event loop.

It prints `holds` once it has the write lock, and finally `committed` or the error.
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

from dbaccessor.accessor import DbAccessor
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.errors import DbAccessorError
from dbaccessor.schema import Patch

PATCHES = [Patch(1, "0001-t.sql", ("CREATE TABLE t (a TEXT NOT NULL)",))]


async def settle(accessor: DbAccessor) -> None:
    while [member["role"] for member in accessor.status()["cluster"]["members"]].count("voter") < 3:
        await asyncio.sleep(0.05)


async def run_command(order: str, database: Database) -> None:
    async def write(transaction: Transaction) -> None:
        await transaction.execute("INSERT INTO t VALUES (?)", (order,))

    if limit_seconds := {"write": 5, "hurry": 1.2}.get(order):
        await database.run(write, deadline_seconds=limit_seconds)
        return
    async with database.transaction(deadline_seconds=60) as transaction:
        await write(transaction)
        print("holds", flush=True)
        if order == "block":
            sys.stdin.readline()
        else:
            await asyncio.to_thread(sys.stdin.readline)


async def serve(state_dir: Path) -> None:
    async with DbAccessor(state_dir) as accessor:
        await accessor.create_database("data", PATCHES)
        print("serves", flush=True)
        while order := await asyncio.to_thread(sys.stdin.readline):
            try:
                if order == "settle\n":
                    await settle(accessor)
                else:
                    await run_command(order.strip(), accessor.database("data"))
            except DbAccessorError as error:
                print(f"{type(error).__name__}: {error}", flush=True)
            else:
                print("committed", flush=True)


if __name__ == "__main__":
    asyncio.run(serve(Path(sys.argv[1])))
