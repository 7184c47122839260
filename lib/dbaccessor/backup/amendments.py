"""Runs statements on restored or recovered data, before that data replaces a member's. Every function blocks."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

from dbaccessor.backup import archive
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dqlite import local_node
from dbaccessor.sql.values import Value
from dbaccessor.state.identity import Identity

# The first statement waits until the node has applied its whole log.
_STATEMENT_SECONDS: Final = 600.0


class Statement(NamedTuple):
    database: str
    sql: str
    params: tuple[Value, ...] = ()


# Keeps controllerd's workers from acting on another cluster's data. Other programs don't read the setting.
PAUSE: Final = Statement(
    CONTROLLER, """REPLACE INTO controller_config ("key", value) VALUES (?, 'true')""", (archive.PAUSED_COPY,)
)


def run_on_files(statements: Sequence[Statement], files: Mapping[str, Path]) -> None:
    """Run the statements on a backup's unpacked databases. Raises sqlite3.Error."""
    for name, group in _by_database(statements).items():
        with closing(archive.connect(files[name])) as database, database:
            database.execute("BEGIN")
            for statement in group:
                database.execute(statement.sql, statement.params)


def run_on_node(statements: Sequence[Statement], directory: Path, identity: Identity) -> None:
    """Start the only member of the cluster in `directory`, run the statements, and stop it. Raises DbAccessorError.

    The node doesn't listen on the network.
    """
    from dbaccessor.dqlite import node  # This loads the C library.

    address = local_node.new_bind_address(identity.dqlite_id)
    trial = node.Node(identity.dqlite_id, identity.name, directory, bind_address=address, connect=_refuse)
    trial.start()
    try:
        for name, group in _by_database(statements).items():
            asyncio.run(_commit(identity.dqlite_id, name, group))
    finally:
        trial.stop()


async def _commit(dqlite_id: int, database: str, statements: Sequence[Statement]) -> None:
    async with await local_node.LocalNode(dqlite_id).connect(_STATEMENT_SECONDS) as connection:
        await connection.open_database(database)
        await connection.execute("BEGIN IMMEDIATE")
        for statement in statements:
            await connection.execute(statement.sql, statement.params)
        await connection.execute("COMMIT")


def _by_database(statements: Sequence[Statement]) -> dict[str, list[Statement]]:
    groups: dict[str, list[Statement]] = {}
    for statement in statements:
        groups.setdefault(statement.database, []).append(statement)
    return groups


def _refuse(_name: str) -> int:
    raise ConnectionRefusedError("a single member does not connect to other nodes")
