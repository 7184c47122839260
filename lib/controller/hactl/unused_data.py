"""Recognizes the data of a cluster that nobody has used, which contains nothing that could be missed."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.backup import archive, log_content
from dbaccessor.sql.tokens import quoted

# Reading takes a copy of every database. An idle cluster's log stays well below this size.
_MAX_BYTES: Final = 128 << 20
# A new cluster has the controller database, the leases, and its own model's database.
_DATABASES: Final = 3
# The number of rows that a new cluster has in tables that users add to.
_INITIAL_ROWS: Final = {"api_user": 1, "model": 1, "namespace_list": _DATABASES - 1}
# The tables that controllerd fills unasked. A row in any other table counts as use.
_BOOKKEEPING: Final = frozenset(
    {
        *("schema_commit_mark", "schema_incarnation", "schema_needs", "schema_patch", "sqlite_sequence"),
        *("application_needs", "application_patch", "change_counter", "fence", "heartbeat", "lease"),
        *("api_servers", "controller_api_address", "controller_config", "controller_dropped", "controller_node"),
        *("controller_agent", "controller_agent_heartbeat", "controller_event", "controller_event_baseline"),
        *("machine_count", "machine_sweep", "model_life"),
    }
)


def is_unused(data_dir: Path) -> bool:
    """Return whether a node's files hold only what a new cluster creates for itself. False if they are unreadable."""
    try:
        if sum(file.stat().st_size for file in data_dir.iterdir()) > _MAX_BYTES:
            return False
        with archive.scratch_folder() as folder:
            files = log_content.write_newest(data_dir, Path(folder))
            return len(files) <= _DATABASES and not any(map(_has_user_rows, files.values()))
    except (OSError, ValueError, sqlite3.Error, errors.DbAccessorError):
        return False


def _has_user_rows(file: Path) -> bool:
    with closing(archive.open_database(file)) as database:
        tables = {name for (name,) in database.execute("SELECT name FROM sqlite_schema WHERE type = 'table'")}
        return any(
            database.execute(f"SELECT count(*) FROM {quoted(table)}").fetchone()[0] > _INITIAL_ROWS.get(table, 0)
            for table in tables - _BOOKKEEPING
        )
