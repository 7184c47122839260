"""A `Database` with an `OutsideConnector` only opens a database that a member has created."""

import pytest

from clusters.embedded import FIRST, on_one
from dbaccessor import Batch, Database, errors

CREATE = "CREATE TABLE t (a)"
BATCH = Batch(write="INSERT INTO t SELECT value->>0 FROM json_each(?)", ask="SELECT key FROM json_each(?)")


async def in_block(database):
    async with database.transaction() as tx:
        await tx.execute(CREATE)


CALLS = (
    in_block,
    lambda database: database.run(lambda tx: tx.execute(CREATE)),
    lambda database: database.execute(CREATE),
    lambda database: database.execute("INSERT INTO t VALUES (1)"),
    lambda database: database.executemany("INSERT INTO t VALUES (?)", [(1,)]),
    lambda database: database.executescript(CREATE),
    lambda database: database.read("SELECT 1"),
    lambda database: database.read("SELECT 1", consistency="leader"),
    lambda database: anext(database.stream("SELECT 1")),
    lambda database: database.watch("t").start(),
    lambda database: database.group_commit(BATCH).submit(1),
)


def test_every_call_raises_no_database_until_a_member_creates_it(cluster):
    async def play(accessor):
        connector = cluster.connector(0)
        async with Database(connector, "billing") as database:
            for call in CALLS:
                with pytest.raises(errors.NoDatabase, match="billing.*create_database"):
                    await call(database)

            await accessor.create_database("billing", [FIRST])
            await database.execute(CREATE)
            # An open connection is not checked again.
            await accessor.database("controller").execute("DELETE FROM namespace_list")
            await database.execute("CREATE TABLE u (a)")
        connector.hang_up()

    on_one(cluster, play)
