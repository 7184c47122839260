"""Runs a query with the program's own functions in a cluster that is too small for replicas.

Such a cluster is usually on a developer's computer, and its databases are small. So each query gets a whole database.
"""

from __future__ import annotations

import sqlite3
import tempfile
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.client.core.leader_check import MIN_VOTERS
from dbaccessor.client.local_reads import library, queries
from dbaccessor.client.local_reads.queries import CopyConnection, Definitions
from dbaccessor.client.sync.connection import finish
from dbaccessor.client.sync.route import SessionRoute
from dbaccessor.dqlite.protocol.calls import Query
from dbaccessor.dqlite.protocol.wire import Role
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import Value
from dbaccessor.support import interruptions

# The node answers no other request while it copies a database, which takes about a second for each GB.
MAX_BYTES = 256 << 20
_SIZE: Final = Query("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size")


def read(
    route: SessionRoute,
    statement: Statement,
    values: tuple[Value, ...],
    definitions: Definitions,
    schema_version: int | None,
) -> Rows | None:
    """Return a linearizable result, or None if the cluster has enough voters for replicas. Raises OtherSchema."""
    retries = route.retries()
    try:
        # The connection keeps the files after they are deleted, until its query ends.
        with tempfile.TemporaryDirectory(prefix="dbaccessor-") as folder:
            path = Path(folder, "copy")
            if not finish(retries.run(_fetch, route, path, retries.deadline)):
                return None
            copy = CopyConnection(library.chosen(), path, definitions)
        return copy.run(statement, values, route.limits.statement_seconds, None, copy.close, schema_version)
    except sqlite3.Error as error:
        interruptions.pass_on(error)
        raise queries.translate(error) from error
    except OSError as error:
        interruptions.pass_on(error)
        raise errors.Refused(f"the query needs a copy of the database in the temporary directory: {error}") from error


async def _fetch(route: SessionRoute, path: Path, deadline: float) -> bool:
    connection = route.borrow(deadline, writes=False)
    try:
        is_small = sum(member.role is Role.VOTER for member in await connection.cluster()) < MIN_VOTERS
        if is_small:
            # After a confirmed read, this node has all that was committed before the query began.
            size = await route.leader_check.run(connection, _SIZE, deadline, route.limits.wait_seconds)
            if isinstance(size, errors.Refused):
                raise size
            if size.returned.scalar() > MAX_BYTES:
                raise errors.Refused(
                    f"the database {route.database} has more than {MAX_BYTES >> 20} MiB, so a query with a function in"
                    f" Python needs a replica: run {MIN_VOTERS} members, or compute the value in the program"
                )
            names = path, path.with_name(f"{path.name}-wal")
            await connection.dump(route.database, lambda n: names[n].open("wb"), route.limits.statement_seconds)
        route.release(connection)
    finally:
        route.close_borrowed()
    return is_small
