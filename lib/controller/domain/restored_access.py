"""Keeps revoked access revoked when a cluster's data is replaced, by comparing the logins of the old and the new data.

The *saved* logins are those of a backup or a recovered directory. The *current* ones are in the data that it replaces.

| what the histories show | users and registrations | agents' secrets | applications' credentials |
|---|---|---|---|
| the current data continues the saved data | the current ones | the current ones | those in both |
| each has changes that the other lacks | those valid in both | the current ones of machines in both | those in both |
| the saved data continues the current data | the saved ones | the saved ones | the saved ones |
| the current data is unrelated or unreadable | the saved ones | the saved ones | those in both, if readable |

If the current logins were themselves taken from a backup, as in a standby deployment, the current data records what
they were then (`_Baseline`). A user whom only one copy has changed since then gets that copy's state.

Only `read` and `from_files` do I/O.
"""

from __future__ import annotations

import enum
import hashlib
import json
import sqlite3
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

from controller.domain.machines.tables import MACHINE_TAG
from controller.domain.models.model import ALIVE, DYING
from controller.domain.models.model import CONTROLLER as OWN_MODEL
from controller.unit.database_records import PREFIX
from dbaccessor.backup import archive
from dbaccessor.backup.amendments import Statement
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.network.tls import grants

MODEL_PREFIX: Final = "model-"
_RELATION_SUFFIX: Final = "@relation"
_BASELINE_KEY: Final = "restored-logins"


class _User(NamedTuple):
    name: str
    display_name: str
    access: str
    password_hash: str | None
    created: str
    disabled: int


class _Baseline(NamedTuple):
    """The last event of some restored data, and a digest of each of its users. It is stored in `controller_config`."""

    event: list[Any]
    digests: dict[str, str]


class _Accounts(NamedTuple):
    users: list[_User]
    registrations: list[list[Any]]
    baseline: _Baseline | None


# The columns to read, by table.
_CONTROLLER_TABLES: Final = {
    "api_user": ", ".join(_User._fields),
    "api_registration": "name, secret_hash, expires",
    "controller_config": '"key", value',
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
type Scalar = Callable[[str, str], str]
type Rows = Sequence[Sequence[Any]]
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


def read(scalar: Scalar, lives: Collection[str] = (ALIVE, DYING)) -> Logins:
    """Return a cluster's logins, with those of the models in these states. Raises whatever `scalar` raises."""
    controller = _read_tables(scalar, CONTROLLER, _CONTROLLER_TABLES)
    listed = {name for (name,) in controller.get("namespace_list", ())}
    models = {
        uuid: _read_tables(scalar, MODEL_PREFIX + uuid, _MODEL_TABLES) if MODEL_PREFIX + uuid in listed else {}
        for uuid, _, life in controller.get("model", ())
        if life in lives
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
    old = _accounts(saved)
    statements = [] if kept is Kept.NEWER else list(_limit_credentials(saved, current))
    locked_out = set[str]()
    if current is not None and kept is Kept.CURRENT:
        new = _accounts(current)
        statements += _update_agents(saved, current, is_descendant=True)
    elif current is not None and kept is Kept.COMMON:
        new = _merge(saved, current)
        statements += _update_agents(saved, current, is_descendant=False)
        locked_out = {*_who_can_log_in([*old.users, *_users(current)])} - {*_who_can_log_in(new.users)}
    elif is_backup or kept is Kept.UNCHECKED:
        # A registration may have been used. The charm adds the users of the applications that are still related.
        people = [user for user in old.users if not user.name.endswith(_RELATION_SUFFIX)]
        new = _Accounts(people, [], _baseline_of(saved))
    else:
        new = old
    if new != old:
        statements += _replace_accounts(new)
    names = (name for name in sorted(locked_out) if not name.endswith(_RELATION_SUFFIX))
    return Update(kept, tuple(statements), _who_can_log_in(new.users), tuple(names))


def _choose(saved: Logins, current: Logins | None, is_current_later: bool) -> Kept:
    if current is None or not is_same_origin(saved, current):
        return Kept.UNCHECKED
    if is_current_later:
        return Kept.CURRENT if _continues(current, saved) else Kept.COMMON
    return Kept.NEWER if _continues(saved, current) else Kept.COMMON


def _continues(later: Logins, earlier: Logins) -> bool:
    events = earlier.controller.get("controller_event")
    return not events or _has_event(later, max(events))


def _has_event(logins: Logins, event: list[Any]) -> bool:
    """Return whether the history has this event, or has pruned it."""
    events = logins.controller.get("controller_event", [])
    return event in events or (bool(events) and event[0] < min(events)[0])


def _baseline_of(logins: Logins) -> _Baseline | None:
    if not (events := logins.controller.get("controller_event")):
        return None
    return _Baseline(max(events), {user.name: _digest(user) for user in _users(logins)})


def _accounts(logins: Logins) -> _Accounts:
    text = dict(logins.controller.get("controller_config", ())).get(_BASELINE_KEY)
    baseline = None if text is None else _Baseline(*json.loads(text))
    return _Accounts(_users(logins), logins.controller.get("api_registration", []), baseline)


def _digest(user: _User | None) -> str:
    return "" if user is None else hashlib.sha256(json.dumps(user).encode()).hexdigest()[:32]


def _users(logins: Logins) -> list[_User]:
    return [_User(*row) for row in logins.controller.get("api_user", ())]


def _who_can_log_in(users: Sequence[_User]) -> tuple[str, ...]:
    return tuple(sorted(user.name for user in users if user.password_hash and not user.disabled))


def _merge(saved: Logins, current: Logins) -> _Accounts:
    """Return the accounts of two diverged copies. A baseline only applies if the saved data continues it."""
    _, registrations, baseline = _accounts(current)
    if baseline is not None and not _has_event(saved, baseline.event):
        baseline = None
    common = [row for row in registrations if row in saved.controller["api_registration"]]
    return _Accounts(list(_merge_users(saved, current, baseline)), common, baseline and _baseline_of(saved))


def _merge_users(saved: Logins, current: Logins, baseline: _Baseline | None) -> Iterator[_User]:
    """Yield the users of two diverged copies. If both may have changed one, it gets only the access that both give."""
    saved_users = {user.name: user for user in _users(saved)}
    current_users = {user.name: user for user in _users(current)}
    *_, saved_at = max(saved.controller.get("controller_event", ()), default=("",))
    for name in current_users | saved_users:
        user = current_users.get(name)
        other = saved_users.get(name)
        original = None if baseline is None else baseline.digests.get(name, "")
        if _digest(user) == original:
            user = other
        elif user is None or _digest(other) == original:
            pass
        elif other is not None:
            user = user._replace(
                access=user.access if user.access == other.access else "login",
                password_hash=user.password_hash if user.password_hash == other.password_hash else None,
                disabled=user.disabled or other.disabled,
            )
        elif user.created[:19] <= saved_at[:19]:  # To the second. The saved data cannot have removed a later user.
            user = None
        if user is not None:
            yield user


def _replace_accounts(accounts: _Accounts) -> Iterator[Statement]:
    yield Statement(CONTROLLER, "DELETE FROM api_registration")
    yield Statement(CONTROLLER, "DELETE FROM api_user")
    yield Statement(CONTROLLER, 'DELETE FROM controller_config WHERE "key" = ?', (_BASELINE_KEY,))
    tables: dict[str, Rows] = {
        "api_user": accounts.users,
        "api_registration": accounts.registrations,
        "controller_config": [(_BASELINE_KEY, json.dumps(accounts.baseline))] if accounts.baseline else [],
    }
    for table, rows in tables.items():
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
