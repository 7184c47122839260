"""Runs a query with the program's own SQL functions in a cluster that has too few voters for replicas.

The leader cannot run such a query, because the functions exist only in the program. Instead, each query fetches a copy
of the whole database from the leader and runs on that. This is acceptable because a cluster of one or two members is
usually on a developer's computer, where databases are small.
"""

from __future__ import annotations

import sqlite3
import tempfile
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.client.core.leader_check import MIN_VOTERS
from dbaccessor.client.local_reads import sqlite_errors
from dbaccessor.client.local_reads.queries import LocalQuery
from dbaccessor.client.local_reads.replica_connection import ReplicaConnection
from dbaccessor.client.sync.connection import SyncConnection, run_blocking
from dbaccessor.client.sync.route import SessionRoute
from dbaccessor.dqlite.protocol.calls import Query
from dbaccessor.dqlite.protocol.wire import Role
from dbaccessor.sql.rows import Rows
from dbaccessor.support import interruptions

# The leader's node serves no other request while it copies a database, which takes about a second per GB.
MAX_BYTES = 256 << 20
_SIZE_QUERY: Final = Query("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size")


def read(route: SessionRoute, query: LocalQuery) -> Rows | None:
    """Return a linearizable result, or None if the cluster has enough voters for replicas.

    Raises Refused if the database is larger than MAX_BYTES, and other DbAccessorErrors.
    """
    retries = route.retries()
    try:
        # The files are deleted at the end of this block. The open connection can still read them until it closes.
        with tempfile.TemporaryDirectory(prefix="dbaccessor-") as folder:
            path = Path(folder, "copy")
            is_fetched = run_blocking(retries.run(_fetch_if_cluster_is_small, route, path, retries.deadline))
            if not is_fetched:
                return None
            connection = ReplicaConnection(path, query.definitions)
        return connection.run(query, release=connection.close)
    except sqlite3.Error as error:
        interruptions.reraise_if_from_signal(error)
        raise sqlite_errors.to_client_error(error) from error
    except OSError as error:
        interruptions.reraise_if_from_signal(error)
        raise errors.Refused(f"cannot copy the database to the temporary directory for this query: {error}") from error


async def _fetch_if_cluster_is_small(route: SessionRoute, path: Path, deadline: float) -> bool:
    """If the cluster has too few voters for replicas, write the database to `path`, and return True."""
    leader = route.borrow(deadline, writes=False)
    try:
        voters = [member for member in await leader.cluster() if member.role is Role.VOTER]
        is_small = len(voters) < MIN_VOTERS
        is_too_large = is_small and await _measure_bytes(route, leader, deadline) > MAX_BYTES
        if is_small and not is_too_large:
            await _fetch(route, leader, path)
            await _measure_bytes(route, leader, deadline)  # Unlike the copy, this fails if a replacement has begun.
        route.release(leader)
    finally:
        route.close_borrowed()
    if is_too_large:
        raise errors.Refused(
            f"database {route.database} is larger than {MAX_BYTES >> 20} MiB, so a query that calls a Python function"
            f" needs a replica: run {MIN_VOTERS} members, or compute the value in your program"
        )
    return is_small


async def _measure_bytes(route: SessionRoute, leader: SyncConnection, deadline: float) -> int:
    # This read also confirms that the node still leads. So the copy has every commit from before the query began.
    outcome = await route.leader_check.run(leader, _SIZE_QUERY, deadline, route.limits.wait_seconds)
    if isinstance(outcome, errors.Refused):
        raise outcome
    return int(outcome.returned.scalar())


async def _fetch(route: SessionRoute, leader: SyncConnection, path: Path) -> None:
    files = (path, path.with_name(f"{path.name}-wal"))
    await leader.dump(
        route.database, files=lambda number: files[number].open("wb"), deadline_seconds=route.limits.statement_seconds
    )
