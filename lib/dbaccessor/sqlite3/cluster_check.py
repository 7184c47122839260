"""Refuses to use a redirected path with any cluster other than the one that its marker names."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from pathlib import Path

from dbaccessor.client.sync.client import Client
from dbaccessor.dbapi import exceptions
from dbaccessor.sqlite3 import marker
from dbaccessor.sqlite3.marker import Origin
from dbaccessor.standalone import paths
from dbaccessor.standalone.settings import Settings
from dbaccessor.state.identity import dqlite_id_of
from dbaccessor.state.reading import NewerFile, StateReader


def before_start(path: Path, cluster: Settings) -> None:
    """Raise OperationalError if the directory belongs to another cluster, or if its member would bootstrap one.

    Any other member with a new directory may be about to join the right cluster, so it is checked once it has.
    """
    directory = cluster.directory
    if directory is None or not marker.is_marker(path) or (recorded := marker.read_origin(path)) == marker.UNUSED:
        return
    if (current := _origin_of_directory(directory)) is not None:
        _require_same(path, recorded, current, directory)
    elif cluster.address and len(cluster.members) == 1 and cluster.keyring is None and not paths.has_member(directory):
        raise _refusal(path, recorded, f"{directory} has no data", directory)


def after_connecting(path: Path, current: Origin, directory: Path | None, has_tables: Callable[[], bool]) -> None:
    """Raise OperationalError unless `current` is the marker's cluster. `has_tables` queries that cluster."""
    if not marker.is_marker(path):
        return
    recorded = marker.read_origin(path)
    _require_same(path, recorded, current, directory)
    # A marker that names no cluster is still evidence against an empty database in a directory that was created later.
    if recorded is None and directory is not None and _is_newer(directory, path) and not has_tables():
        raise _refusal(path, recorded, f"the database in {directory} is new and empty", directory)
    # No marker names the cluster before the first run, but the file that was imported shows that it cannot be empty.
    if recorded == marker.UNUSED and marker.size(imported := imported_path(path)) and not has_tables():
        raise exceptions.OperationalError(
            f"{imported} contains data, but the cluster's database is empty: check {_arguments(directory)}, or import"
            " that file. To start with an empty database, move it elsewhere"
        )


def imported_path(path: Path) -> Path:
    """Return where the operator is told to keep the local database after importing it."""
    return path.with_name(f"{path.name}.imported")


def find_origin(client: Client, directory: Path | None, wait_seconds: float) -> Origin:
    """Return the cluster that the client uses. Raises NotReady if only a leader can tell, and none responds."""
    if directory is not None and (origin := _origin_of_directory(directory)) is not None:
        return origin
    connector = client.connector
    leader = client.call(lambda: connector.find_leader(deadline=time.monotonic() + wait_seconds))
    epoch = connector.dialer.caller.epoch
    assert epoch is not None
    return Origin(epoch.cluster_id, dqlite_id_of(leader))


def _origin_of_directory(directory: Path) -> Origin | None:
    with contextlib.suppress(OSError, NewerFile):
        if (identity := StateReader(directory).identity()) is not None:
            return Origin((identity.superseded or identity.epoch).cluster_id, identity.dqlite_id)
    return None


def _require_same(path: Path, recorded: Origin | None, current: Origin, directory: Path | None) -> None:
    if recorded is None or recorded == marker.UNUSED or recorded.cluster_id == current.cluster_id:
        return
    # A single member whose directory has been moved gets a new cluster id, but keeps its Dqlite id.
    if not (current.dqlite_id and current.dqlite_id == recorded.dqlite_id):
        subject = f"{directory} belongs to" if directory else "this client has reached"
        raise _refusal(path, recorded, f"{subject} cluster {current.cluster_id}", directory)


def _is_newer(directory: Path, path: Path) -> bool:
    try:
        return min(entry.lstat().st_mtime for entry in directory.iterdir()) > path.stat().st_mtime
    except (OSError, ValueError):
        return True


def _refusal(path: Path, recorded: Origin | None, problem: str, directory: Path | None) -> exceptions.OperationalError:
    cluster = "an existing cluster" if recorded is None else f"cluster {recorded.cluster_id}"
    return exceptions.OperationalError(
        f"{path} marks a database on {cluster}, but {problem}: check {_arguments(directory)}. If you mean to use a"
        f" different cluster, delete {path}"
    )


def _arguments(directory: Path | None) -> str:
    return "`directory`, and that its volume is mounted" if directory else "`members` and `tls`"
