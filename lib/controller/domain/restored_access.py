"""Keeps a restore from bringing back revoked access, by applying the cluster's current logins to the unpacked backup.

| in the backup | if the current data continues the backup's | otherwise |
|---|---|---|
| users and registrations | are replaced by the current ones | only the operator's users are kept |
| agents' secrets | are replaced by the current ones, or deleted with their machine or model | are kept |
| applications' credentials | are kept only if they are still valid | the same, if the current data is readable |

Every function blocks, and none needs a running node.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from controller.domain.machines.tables import MACHINE_TAG
from controller.domain.models.model import ALIVE
from controller.domain.models.model import CONTROLLER as OWN_MODEL
from controller.unit.database_records import PREFIX
from dbaccessor.backup import archive
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.network.tls import grants

MODEL_PREFIX: Final = "model-"
# The columns to read, by table.
_CONTROLLER_TABLES: Final = {
    "api_user": "name, display_name, access, password_hash, created, disabled",
    "api_registration": "name, secret_hash, expires",
    "controller_event": "number, id",
    "model": "uuid, name, life",
    "namespace_list": "namespace",
    grants.TABLE: "digest",
}
_MODEL_TABLES: Final = {
    "agent_secret": "tag, secret_hash",
    "machine": "number, uuid",
    "machine_count": "numbers_used",
    "machine_enrolment": "uuid, secret",
}

# Takes a database's name and a query, and returns the query's single value.
Scalar = Callable[[str, str], str]
# The rows of a database, by table. A table that the database lacks has no entry.
Tables = Mapping[str, list[list[Any]]]


@dataclass(frozen=True, repr=False)
class Logins:
    """The tables that control access, with those of each living model by its uuid. They contain secrets."""

    controller: Tables
    models: Mapping[str, Tables]


def read(scalar: Scalar) -> Logins:
    """Return a cluster's logins. Raises whatever `scalar` raises."""
    controller = _read_tables(scalar, CONTROLLER, _CONTROLLER_TABLES)
    listed = {name for (name,) in controller.get("namespace_list", ())}
    models = {
        uuid: _read_tables(scalar, MODEL_PREFIX + uuid, _MODEL_TABLES) if MODEL_PREFIX + uuid in listed else {}
        for uuid, _, life in controller.get("model", ())
        if life == ALIVE
    }
    return Logins(controller, models)


def from_files(databases: Mapping[str, Path]) -> Scalar:
    """Return a function that queries these SQLite files. A database without a file is empty."""

    def scalar(name: str, sql: str) -> str:
        file = databases.get(name)
        with closing(sqlite3.connect(":memory:") if file is None else archive.open_database(file)) as database:
            return str(database.execute(sql).fetchone()[0])

    return scalar


def _read_tables(scalar: Scalar, database: str, columns: Mapping[str, str]) -> Tables:
    """Read the tables with a single query, so that they are consistent and no limit on the number of rows applies."""
    existing = json.loads(scalar(database, "SELECT json_group_array(name) FROM sqlite_schema WHERE type = 'table'"))
    pairs = (
        f"'{table}', json((SELECT json_group_array(json_array({names})) FROM {table}))"
        for table, names in columns.items()
        if table in existing
    )
    tables: Tables = json.loads(scalar(database, f"SELECT json_object({', '.join(pairs)})"))
    return tables


def apply(databases: Mapping[str, Path], current: Logins | None, *, is_same_epoch: bool, is_later_epoch: bool) -> bool:
    """Revoke in a backup's `databases` whatever `current` has revoked. Return whether the current users were kept.

    `current` is None if the cluster's data is unreadable, or older than the backup. The two flags compare its epoch
    with the backup's, and are both false for another cluster. Raises sqlite3.Error.
    """
    if CONTROLLER not in databases:
        return False
    saved = _read_tables(from_files(databases), CONTROLLER, _CONTROLLER_TABLES)
    with closing(archive.connect(databases[CONTROLLER])) as controller:
        if grants.TABLE in saved or any(name.startswith(PREFIX) for name in databases):
            _limit_credentials(controller, current)
        if "api_user" not in saved:
            return False
        if current is not None and _is_same_origin(saved, current.controller):
            is_descendant = is_same_epoch or _has_history_of(saved, current.controller)
            if is_descendant or is_later_epoch:
                _copy_users(controller, current.controller)
                _update_agents(databases, current, is_descendant=is_descendant)
                return True
        # A registration may have been used. The charm adds the users of the applications that are still related.
        controller.execute("DELETE FROM api_registration")
        controller.execute("DELETE FROM api_user WHERE name GLOB '*@relation'")
        return False


def list_users(controller: Path) -> list[str] | None:
    """Return the users who can log in with this controller database, or None if it has no table of users."""
    tables = _read_tables(
        from_files({CONTROLLER: controller}), CONTROLLER, {"api_user": _CONTROLLER_TABLES["api_user"]}
    )
    if "api_user" not in tables:
        return None
    return sorted(
        name for name, _, _, password_hash, _, disabled in tables["api_user"] if password_hash and not disabled
    )


def _is_same_origin(saved: Tables, current: Tables) -> bool:
    """Return whether both began as one cluster. Unlike the cluster's uuid, its own model's survives every restore."""
    own_models = [row for row in saved.get("model", ()) if row[1] == OWN_MODEL]
    return "api_user" in current and any(row in current.get("model", ()) for row in own_models)


def _has_history_of(saved: Tables, current: Tables) -> bool:
    """Return whether the current history has the backup's last event, or has pruned it."""
    saved_events = saved.get("controller_event")
    current_events = current.get("controller_event")
    if not saved_events or not current_events:
        return False
    last_event = max(saved_events)
    return last_event in current_events or last_event[0] < min(current_events)[0]


def _limit_credentials(controller: sqlite3.Connection, current: Logins | None) -> None:
    """Keep only the credentials that are valid both in the backup and now. The charm decides about all others."""
    controller.execute(grants.CREATE_TABLE)
    if current is not None and grants.TABLE in current.controller:
        digests = json.dumps([digest for (digest,) in current.controller[grants.TABLE]])
        controller.execute(
            f"DELETE FROM {grants.TABLE} WHERE digest NOT IN (SELECT value FROM json_each(?))", (digests,)
        )


def _copy_users(controller: sqlite3.Connection, current: Tables) -> None:
    with controller:
        controller.execute("BEGIN")
        for table in ("api_user", "api_registration"):
            columns = _CONTROLLER_TABLES[table]
            placeholders = ", ".join("?" for _ in columns.split(","))
            controller.execute(f"DELETE FROM {table}")
            controller.executemany(f"INSERT INTO {table} ({columns}) VALUES ({placeholders})", current[table])


def _update_agents(databases: Mapping[str, Path], current: Logins, *, is_descendant: bool) -> None:
    """Update the agents' secrets of each model in the backup.

    Unless the current data is a descendant of the backup's, a model that it lacks was not necessarily destroyed: an
    earlier restore of an older backup may have removed it.
    """
    for name, file in databases.items():
        uuid = name.removeprefix(MODEL_PREFIX)
        if uuid == name or (uuid not in current.models and not is_descendant):
            continue
        saved = _read_tables(from_files(databases), name, _MODEL_TABLES)
        if "agent_secret" not in saved:
            continue
        with closing(archive.connect(file)) as model, model:
            model.execute("BEGIN")
            for table, key, value in _changed_secrets(saved, current.models.get(uuid)):
                if table in saved:
                    model.execute(f"DELETE FROM {table} WHERE {_MODEL_TABLES[table].partition(',')[0]} = ?", (key,))
                    if value is not None:
                        model.execute(f"INSERT INTO {table} ({_MODEL_TABLES[table]}) VALUES (?, ?)", (key, value))


def _changed_secrets(saved: Tables, current: Tables | None) -> list[tuple[str, str, str | None]]:
    """Return the table, key and new value (None to delete it) of each secret. `current` is None if it was destroyed."""
    if current is None:
        return [
            (table, key, None) for table in ("agent_secret", "machine_enrolment") for key, _ in saved.get(table, ())
        ]
    uuids = dict(current.get("machine", ()))
    hashes = dict(current.get("agent_secret", ()))
    first_secrets = dict(current.get("machine_enrolment", ()))
    numbers_used = max((count for (count,) in current.get("machine_count", ())), default=0)
    changes = []
    for number, uuid in saved.get("machine", ()):
        # The row of a removed machine is eventually deleted. Any other unknown machine was lost in an earlier restore.
        if uuids.get(number) == uuid or (number not in uuids and number < numbers_used):
            tag = f"{MACHINE_TAG}{number}"
            changes += [("agent_secret", tag, hashes.get(tag)), ("machine_enrolment", uuid, first_secrets.get(uuid))]
    return changes
