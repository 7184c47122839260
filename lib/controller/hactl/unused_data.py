"""Recognizes the data of a cluster that nobody has used, which contains nothing that could be missed."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Final

from controller.domain.models.model import CONTROLLER as OWN_MODEL
from controller.domain.restored_access import MODEL_PREFIX
from controller.leases import store as lease_store
from dbaccessor import errors
from dbaccessor.backup import archive, log_content
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.sql import internal_tables
from dbaccessor.sql.tokens import quoted

# Reading takes a copy of every database. An idle cluster's log stays well below this size.
_MAX_BYTES: Final = 128 << 20
# Besides these, a new cluster has its own model's database, and an empty one for each related application.
_OWN_DATABASES: Final = (CONTROLLER, lease_store.DATABASE)
# The rows that show use, in tables in which a new cluster and its relations also have rows.
_USER_ROWS: Final = {
    "api_user": "name NOT GLOB '*@relation' AND name != 'admin'",
    "model": f"name != '{OWN_MODEL}'",
}
# The tables that controllerd and the charm fill unasked. A row in any other table counts as use.
_BOOKKEEPING: Final = frozenset(
    {
        *internal_tables.RESERVED,
        *("sqlite_sequence", "namespace_list"),
        *("application_needs", "application_patch", "change_counter", "fence", "heartbeat", "lease"),
        *("api_servers", "controller_api_address", "controller_config", "controller_dropped", "controller_node"),
        *("controller_agent", "controller_agent_heartbeat", "controller_event", "controller_event_baseline"),
        *("controller_database_credential", "controller_database_detail", "controller_database_owner"),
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
            return not any(_has_user_rows(name, file) for name, file in files.items())
    except (OSError, ValueError, sqlite3.Error, errors.DbAccessorError):
        return False


def _has_user_rows(name: str, file: Path) -> bool:
    # An application's tables may have the same names as ours.
    is_own = name in _OWN_DATABASES or name.startswith(MODEL_PREFIX)
    ignored, conditions = (_BOOKKEEPING, _USER_ROWS) if is_own else (frozenset(internal_tables.RESERVED), {})
    with closing(archive.open_database(file)) as database:
        tables = {table for (table,) in database.execute("SELECT name FROM sqlite_schema WHERE type = 'table'")}
        return any(
            database.execute(f"SELECT 1 FROM {quoted(table)} WHERE {conditions.get(table, 'true')} LIMIT 1").fetchall()
            for table in tables - ignored
        )
