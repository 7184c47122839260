"""Keeps revoked access revoked when a cluster's data is replaced, by comparing the logins of the old and the new data.

The *saved* logins are those of a backup or a recovered directory. The *current* ones are in the data that it replaces.

| what the histories show | users and registrations | agents' secrets | applications' credentials |
|---|---|---|---|
| the current data continues the saved data | the current ones | the current ones | those in both |
| each has changes that the other lacks | those valid in both | the current ones of machines in both | those in both |
| the saved data continues the current data | the saved ones | the saved ones | the saved ones |
| the current data is unrelated or unreadable | the saved ones | the saved ones | those in both, if readable |

Only `read` and `from_files` do I/O.
"""

from __future__ import annotations

import enum
import json
import sqlite3
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

from controller.domain.machines.tables import MACHINE_TAG
from controller.domain.models.model import ALIVE, DEAD
from controller.domain.models.model import CONTROLLER as OWN_MODEL
from controller.unit.database_records import PREFIX
from dbaccessor.backup import archive
from dbaccessor.backup.amendments import Statement
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.network.tls import grants

MODEL_PREFIX: Final = "model-"
_RELATION_SUFFIX: Final = "@relation"


class _User(NamedTuple):
    name: str
    display_name: str
    access: str
    password_hash: str | None
    created: str
    disabled: int


# The columns to read, by table.
_CONTROLLER_TABLES: Final = {
    "api_user": ", ".join(_User._fields),
    "api_registration": "name, secret_hash, expires",
    "controller_event": "number, id, time",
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
Rows = Sequence[Sequence[Any]]
# The rows of a database, by table. A table that the database lacks has no entry.
Tables = Mapping[str, list[list[Any]]]


@dataclass(frozen=True, repr=False)
class Logins:
    """The tables that control access, with those of each model by its uuid. They contain secrets."""

    controller: Tables
    models: Mapping[str, Tables]

    @property
    def has_users(self) -> bool:
        """Whether this is controllerd's data. A program that embeds only `dbaccessor` has no users."""
        return "api_user" in self.controller


class Kept(enum.Enum):
    """Whose logins work after the replacement. The cases are the rows of the table above."""

    CURRENT = enum.auto()
    COMMON = enum.auto()
    NEWER = enum.auto()
    UNCHECKED = enum.auto()


@dataclass(frozen=True, repr=False)
class Update:
    """The statements to run on the saved data, and the users who can log in afterwards.

    `locked_out` are the users who can log in with only one of two diverged copies, and therefore lose their access.
    """

    kept: Kept
    statements: tuple[Statement, ...]
    users: tuple[str, ...]
    locked_out: tuple[str, ...] = ()


def read(scalar: Scalar) -> Logins:
    """Return a cluster's logins. Raises whatever `scalar` raises."""
    controller = _read_tables(scalar, CONTROLLER, _CONTROLLER_TABLES)
    listed = {name for (name,) in controller.get("namespace_list", ())}
    models = {
        uuid: _read_tables(scalar, MODEL_PREFIX + uuid, _MODEL_TABLES) if MODEL_PREFIX + uuid in listed else {}
        for uuid, _, life in controller.get("model", ())
        if life != DEAD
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


def is_same_origin(saved: Logins, current: Logins) -> bool:
    """Return whether both began as one cluster. Unlike the cluster's uuid, its own model's survives every restore."""
    own_models = [row for row in saved.controller.get("model", ()) if row[1] == OWN_MODEL]
    has_own_model = any(row in current.controller.get("model", ()) for row in own_models)
    return saved.has_users and current.has_users and has_own_model


def plan(saved: Logins, current: Logins | None, *, is_current_later: bool, is_backup: bool) -> Update:
    """Return the update that revokes in the saved data whatever `current` has revoked. It is None if unreadable.

    `is_current_later` is false if the current data ends at an earlier epoch or log index of the same cluster.
    """
    kept = _choose(saved, current, is_current_later)
    saved_users = _users(saved)
    users = saved_users
    saved_registrations: Rows = saved.controller.get("api_registration", ())
    registrations = saved_registrations
    statements: list[Statement] = []
    locked_out = set[str]()
    if kept is not Kept.NEWER:
        statements += _limit_credentials(saved, current)
    if current is not None and kept in (Kept.CURRENT, Kept.COMMON):
        users = _users(current)
        registrations = current.controller["api_registration"]
        statements += _update_agents(saved, current, is_descendant=kept is Kept.CURRENT)
        if kept is Kept.COMMON:
            users = list(_common_users(saved, current))
            registrations = [row for row in registrations if row in saved_registrations]
            locked_out = {*_who_can_log_in([*saved_users, *_users(current)])} - {*_who_can_log_in(users)}
    elif is_backup or kept is Kept.UNCHECKED:
        # A registration may have been used. The charm adds the users of the applications that are still related.
        registrations = []
        users = [user for user in users if not user.name.endswith(_RELATION_SUFFIX)]
    if users != saved_users or list(registrations) != list(saved_registrations):
        statements += _replace_users(users, registrations)
    people = (name for name in sorted(locked_out) if not name.endswith(_RELATION_SUFFIX))
    return Update(kept, tuple(statements), _who_can_log_in(users), tuple(people))


def _choose(saved: Logins, current: Logins | None, is_current_later: bool) -> Kept:
    if current is None or not is_same_origin(saved, current):
        return Kept.UNCHECKED
    if is_current_later:
        return Kept.CURRENT if _continues(current, saved) else Kept.COMMON
    return Kept.NEWER if _continues(saved, current) else Kept.COMMON


def _continues(later: Logins, earlier: Logins) -> bool:
    """Return whether one history has the last event of an earlier one, or has pruned it."""
    earlier_events = earlier.controller.get("controller_event")
    later_events = later.controller.get("controller_event")
    if not earlier_events or not later_events:
        return not earlier_events
    last_event = max(earlier_events)
    return last_event in later_events or last_event[0] < min(later_events)[0]


def _users(logins: Logins) -> list[_User]:
    return [_User(*row) for row in logins.controller.get("api_user", ())]


def _who_can_log_in(users: Sequence[_User]) -> tuple[str, ...]:
    return tuple(sorted(user.name for user in users if user.password_hash and not user.disabled))


def _common_users(saved: Logins, current: Logins) -> Iterator[_User]:
    """Yield the users of two diverged copies, with only the access that both give. Either may have revoked the rest."""
    saved_users = {user.name: user for user in _users(saved)}
    *_, saved_at = max(saved.controller.get("controller_event", ()), default=("",))
    for user in _users(current):
        if (other := saved_users.get(user.name)) is not None:
            yield user._replace(
                access=user.access if user.access == other.access else "login",
                password_hash=user.password_hash if user.password_hash == other.password_hash else None,
                disabled=user.disabled or other.disabled,
            )
        elif user.created[:19] > saved_at[:19]:  # To the second. The saved data cannot have removed a later user.
            yield user


def _replace_users(users: Rows, registrations: Rows) -> Iterator[Statement]:
    yield Statement(CONTROLLER, "DELETE FROM api_registration")
    yield Statement(CONTROLLER, "DELETE FROM api_user")
    for table, rows in (("api_user", users), ("api_registration", registrations)):
        for row in rows:
            yield _insert(CONTROLLER, table, _CONTROLLER_TABLES[table], row)


def _insert(database: str, table: str, columns: str, row: Sequence[Any]) -> Statement:
    return Statement(database, f"INSERT INTO {table} ({columns}) VALUES ({', '.join('?' * len(row))})", tuple(row))


def _limit_credentials(saved: Logins, current: Logins | None) -> Iterator[Statement]:
    """Keep only the credentials that are valid in both copies. The charm decides about all others."""
    if grants.TABLE not in saved.controller:
        if any(name.startswith(PREFIX) for (name,) in saved.controller.get("namespace_list", ())):
            yield Statement(CONTROLLER, grants.CREATE_TABLE)
    elif current is not None and grants.TABLE in current.controller:
        for row in saved.controller[grants.TABLE]:
            if row not in current.controller[grants.TABLE]:
                yield Statement(CONTROLLER, f"DELETE FROM {grants.TABLE} WHERE digest = ?", tuple(row))


def _update_agents(saved: Logins, current: Logins, *, is_descendant: bool) -> Iterator[Statement]:
    """Update the agents' secrets of each saved model.

    Unless the current data is a descendant of the saved data, a model that it lacks was not necessarily destroyed: an
    earlier restore of an older backup may have removed it. And a secret that the saved data lacks may be a revoked one.
    """
    lives = {uuid: life for uuid, _, life in current.controller["model"]}
    for uuid, tables in saved.models.items():
        if uuid not in lives and not is_descendant:
            continue
        secrets = {table: dict(tables[table]) for table in ("agent_secret", "machine_enrolment") if table in tables}
        for table, key, value in _current_secrets(tables, current.models[uuid] if lives.get(uuid) == ALIVE else None):
            if table in secrets and secrets[table].get(key) != value and (is_descendant or key in secrets[table]):
                columns = _MODEL_TABLES[table]
                yield Statement(MODEL_PREFIX + uuid, f"DELETE FROM {table} WHERE {columns.split(',')[0]} = ?", (key,))
                if value is not None:
                    yield _insert(MODEL_PREFIX + uuid, table, columns, (key, value))


def _current_secrets(saved: Tables, current: Tables | None) -> list[tuple[str, str, str | None]]:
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
