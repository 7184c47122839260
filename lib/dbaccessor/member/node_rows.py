"""The rows in the `controller` database that map controllers to nodes.

Each member keeps a copy of the rows on disk, for use when there is no leader.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from dbaccessor.client.aio import schema
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.dqlite.protocol.wire import Parameters
from dbaccessor.network.handshake import MembershipRequest
from dbaccessor.sql import computed_indexes
from dbaccessor.state.identity import Identity, Known

# max() keeps `generation` from decreasing. That column stops a node with an outdated controller.conf from making itself
# the only member: the file must be newer than every recorded generation.
_UPSERT = (
    "INSERT INTO controller_node (controller_id, dqlite_node_id, name, dqlite_bind_address, generation)"
    " VALUES (?, ?, ?, ?, ?) ON CONFLICT (controller_id) DO UPDATE SET dqlite_node_id = excluded.dqlite_node_id,"
    " name = excluded.name, dqlite_bind_address = excluded.dqlite_bind_address,"
    " generation = max(generation, excluded.generation)"
)
# Every member reads this every two seconds, so one query covers both tables.
_SELECT_ROWS = (
    "SELECT controller_id, name, dqlite_bind_address, generation FROM controller_node"
    " UNION ALL SELECT controller_id, name, address, NULL FROM controller_dropped"
)


@dataclass(frozen=True)
class NodeRow:
    """A member's row in the `controller_node` table."""

    controller_id: str
    name: str
    address: str
    generation: int


async def announce(
    database: Database,
    identity: Identity,
    address: str,
    generation: int,
    dropped: Iterable[Known],
    application: int = 0,
) -> None:
    """Apply the schema, and write this node's row and the cluster's identity. Idempotent. Raises DbAccessorError.

    - `generation` is 0 for a node that has only restarted. The row then keeps the generation from when the node joined.
    - `dropped` are the members that a forced reconfiguration dropped. New members read them here.
    - `application` is the version of the program that embeds this package, for its own patches.
    """
    dropped_members = tuple(dropped)
    patches = schema.controller_patches()

    async def write(tx: Transaction) -> None:
        lowest_version = await _lowest_version(tx, identity.controller_id)
        if await schema.definition(tx, "controller_node") is None:  # A new cluster has no indexes to check.
            await tx.execute(computed_indexes.record_version((await tx.query("SELECT sqlite_version()")).scalar()))
        await schema.apply(tx, patches, own_version=len(patches), lowest_version=lowest_version)
        await _forget_other_cluster(tx, identity.cluster_uuid)
        await tx.execute(_UPSERT, (identity.controller_id, str(identity.dqlite_id), identity.name, address, generation))
        await tx.execute(
            "UPDATE controller_node SET version = ?, application = ? WHERE controller_id = ?",
            (len(patches), application, identity.controller_id),
        )
        epoch = identity.epoch
        config = {"cluster-uuid": identity.cluster_uuid, "epoch-number": str(epoch.number), "epoch-tag": epoch.tag}
        for key, value in config.items():
            await tx.execute(
                'INSERT INTO controller_config ("key", value) VALUES (?, ?)'
                ' ON CONFLICT ("key") DO UPDATE SET value = excluded.value WHERE value <> excluded.value',
                (key, value),
            )
        for known in dropped_members:
            await tx.execute("DELETE FROM controller_node WHERE name = ?", (known.name,))
            await tx.execute(
                "INSERT INTO controller_dropped (name, controller_id, address) VALUES (?, ?, ?)"
                " ON CONFLICT (name) DO NOTHING",
                (known.name, known.controller_id, known.address),
            )

    await database.run(write)


async def rows(database: Database) -> tuple[tuple[NodeRow, ...], tuple[Known, ...]]:
    """Return the rows of all controllers, and the members that a forced reconfiguration has dropped."""
    result = await database.read(_SELECT_ROWS)
    nodes = tuple(NodeRow(i, n, a, g) for i, n, a, g in result.rows if g is not None)
    return nodes, tuple(Known(i, n, a, dropped=True) for i, n, a, g in result.rows if g is None)


async def record_joining(database: Database, request: MembershipRequest, generation: int, cluster_uuid: str) -> None:
    """Write a node's row before the leader adds the node. `generation` is the higher of the node's and the leader's."""
    row = (request.controller_id, str(request.dqlite_id), request.name, request.address, generation)

    async def write(tx: Transaction) -> None:
        # In a new cluster, a node may join before the first member has written its own row.
        if not (await tx.query("PRAGMA table_info(controller_node)")).rows:
            patches = schema.controller_patches()
            await schema.apply(tx, patches, own_version=len(patches), lowest_version=0)
        await _forget_other_cluster(tx, cluster_uuid)
        await tx.execute(_UPSERT, row)

    await database.run(write)


async def delete(database: Database, name: str) -> None:
    await _execute(database, "DELETE FROM controller_node WHERE name = ?", (name,))


async def forget_dropped(database: Database, names: Iterable[str]) -> None:
    """Delete these members from `controller_dropped`. Call this once they have learned of the new epoch."""
    await _execute(database, "DELETE FROM controller_dropped WHERE name = ?", *((name,) for name in names))


async def _execute(database: Database, sql: str, *rows: Parameters) -> None:
    """Run the statement for each row of parameters, in one transaction."""

    async def execute(tx: Transaction) -> None:
        for row in rows:
            await tx.execute(sql, row)

    await database.run(execute)


async def _forget_other_cluster(tx: Transaction, cluster_uuid: str) -> None:
    """If the data was recovered from another cluster, delete that cluster's members.

    Their rows would block schema patches, and their generations could keep the last member from continuing alone.
    """
    renaming = """UPDATE controller_config SET value = ?1 WHERE "key" = 'cluster-uuid' AND value <> ?1"""
    if (await tx.execute(renaming, (cluster_uuid,))).rows_affected:
        await tx.execute("DELETE FROM controller_node")
        await tx.execute("DELETE FROM controller_dropped")


async def _lowest_version(tx: Transaction, controller_id: str) -> int:
    columns = {str(row[1]) for row in (await tx.query("PRAGMA table_info(controller_node)")).rows}
    if "version" not in columns:
        return 0
    result = await tx.query("SELECT min(version) FROM controller_node WHERE controller_id <> ?", (controller_id,))
    lowest: int | None = result.scalar()
    return len(schema.controller_patches()) if lowest is None else lowest
