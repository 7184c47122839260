"""Holds a write lock until a line of input arrives: ARGUMENTS_JSON [async]"""

import asyncio
import json
import sys

import dbaccessor

WRITE = "CREATE TABLE IF NOT EXISTS held AS SELECT 'secret'"


def wait():
    print("locked", flush=True)
    sys.stdin.readline()


def hold(arguments):
    db = dbaccessor.connect(**arguments)
    with db.transaction():
        db.execute(WRITE)
        wait()


async def hold_on_a_loop(arguments):
    async with await dbaccessor.connect_async(**arguments) as database, database.transaction() as tx:
        await tx.execute(WRITE)
        await asyncio.to_thread(wait)


if __name__ == "__main__":
    if sys.argv[2:]:
        asyncio.run(hold_on_a_loop(json.loads(sys.argv[1])))
    else:
        hold(json.loads(sys.argv[1]))
