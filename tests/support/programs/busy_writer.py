"""Holds the GIL within a transaction until a byte of input arrives, and prints the outcome: ARGUMENTS_JSON [async]"""

import asyncio
import ctypes
import json
import sys

import dbaccessor
from dbaccessor import dbapi

INSERT = "INSERT INTO upload VALUES (random())"
QUERY = "SELECT random()"  # No replay can give the same result.


def hold_the_gil():
    print("busy", flush=True)
    ctypes.PyDLL(None).getchar()


def write(arguments):
    db = dbaccessor.connect(**arguments)
    with db.transaction():
        db.execute(INSERT)
        db.execute(QUERY)
        hold_the_gil()


async def write_on_a_loop(arguments):
    async with await dbaccessor.connect_async(**arguments) as database, database.transaction() as tx:
        await tx.execute(INSERT)
        await tx.query(QUERY)
        hold_the_gil()


if __name__ == "__main__":
    try:
        if sys.argv[2:]:
            asyncio.run(write_on_a_loop(json.loads(sys.argv[1])))
        else:
            write(json.loads(sys.argv[1]))
    except (dbapi.Error, dbaccessor.NotReady) as error:
        print(error, flush=True)
    else:
        print("committed", flush=True)
