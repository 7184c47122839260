"""The `dbaccessor databases`, `create-database` and `drop-database` commands, which use a running cluster."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections import defaultdict
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final, Literal

import msgspec

from dbaccessor import errors
from dbaccessor.backup import loading, replacement
from dbaccessor.backup.recover import force_new_cluster
from dbaccessor.cli import backups, interrupts, table
from dbaccessor.client import retry
from dbaccessor.client.aio import namespaces, reservations, schema, tombstones
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.namespaces import CONTROLLER, Databases
from dbaccessor.client.aio.transaction import Transaction
from dbaccessor.client.instruments import Namespace
from dbaccessor.member.database_sizes import SELECT_SIZE
from dbaccessor.standalone.program import creation
from dbaccessor.support.text import standard_output

_LEADER_SECONDS: Final = 10.0
_DROP_SECONDS: Final = 300.0
_IS_EMPTIED: Final = f"SELECT {tombstones.IS_SEALED} OR NOT EXISTS (SELECT 1 FROM sqlite_schema)"

type _State = Literal["ready", "unfinished import", "unfinished replacement", "unfinished drop"]


class _Entry(msgspec.Struct, frozen=True, rename="kebab"):
    name: str
    state: _State
    size_bytes: int
    free_bytes: int


def show(directory: Path, *, as_json: bool) -> None:
    entries = _run(directory, _list_entries)
    if as_json:
        standard_output.print_json(json.dumps({"databases": msgspec.to_builtins(entries)}, indent=2))
        return
    rows = [(entry.name, _format(entry.size_bytes), _format(entry.free_bytes), entry.state) for entry in entries]
    standard_output.print_lines(table.columns(("DATABASE", "SIZE", "FREE", "STATE"), rows))
    for entry in entries:
        if entry.state == "unfinished replacement":
            standard_output.print_line(replacement.unfinished(entry.name))


def create(directory: Path, name: str) -> str:
    """Create the database, even if it was dropped, and return a summary."""
    namespaces.check_name(name)

    async def create_database(databases: Databases) -> str:
        await _refuse_controllers(databases)
        if name in await databases.names():
            await databases.finish_creation(name)
            return f"the database {name} already exists"
        configuration = force_new_cluster.configuration_of(directory)
        assert configuration is not None
        deadline = asyncio.get_running_loop().time() + _LEADER_SECONDS
        members = len(configuration.db_bind_addresses)
        await retry.Retries(deadline).run(creation.require_voters, backups.make_connector(directory), members, deadline)
        await databases.create(name, even_if_dropped=True)
        return f"created the database {name}"

    interrupts.describe(lambda: f"to create {name}, repeat the command")
    return _run(directory, create_database)


def drop(directory: Path, name: str, *, is_confirmed: bool) -> str:
    """Drop the database once the user has confirmed it, and return a summary."""
    namespaces.check_name(name)

    async def find(databases: Databases) -> _Entry:
        await _refuse_controllers(databases)
        entries = {entry.name: entry for entry in await _list_entries(databases)}
        if name not in entries:
            raise errors.NoDatabase(f"there is no database {name}; existing databases: {', '.join(entries) or 'none'}")
        return entries[name]

    entry = _run(directory, find)
    if entry.state == "unfinished import":
        raise errors.Refused(reservations.unfinished(name))
    if entry.state == "unfinished replacement":
        raise errors.Refused(replacement.unfinished(name))
    if not is_confirmed and not standard_output.confirm(
        f"drop the database {name} ({_format(entry.size_bytes)}) on every member?"
    ):
        raise errors.Refused(f"nothing was changed: add --yes to drop the database {name} and delete all of its data")
    remedy = f"if `dbaccessor databases` still lists {name}, repeat the command"
    interrupts.describe(lambda: remedy)
    try:
        _run(directory, lambda databases: databases.drop(name, deadline_seconds=_DROP_SECONDS))
    except (*errors.LATER, errors.Indefinite) as error:
        raise errors.NotReady(f"the drop of {name} did not finish: {error}; {remedy}") from error
    return f"dropped the database {name}"


def _run[T](directory: Path, work: Callable[[Databases], Awaitable[T]]) -> T:
    async def run() -> T:
        connector = backups.make_connector(directory)
        with (
            contextlib.closing(AsyncLeaderCheck(connector)) as confirmer,
            contextlib.closing(Databases(connector, confirmer, defaultdict(Namespace))) as databases,
        ):
            return await work(databases)

    return asyncio.run(run())


async def _list_entries(databases: Databases) -> list[_Entry]:
    entries = []
    for name, state in sorted((await databases.unlisted(CONTROLLER).run(_read_states, read_only=True)).items()):
        database = databases.unlisted(name)
        if state == "ready" and await databases.is_being_replaced(name):
            entries.append(_Entry(name, "unfinished replacement", await loading.measure(databases.connector, name), 0))
        elif state != "unfinished drop" or not await database.scalar(_IS_EMPTIED):
            size_bytes, free_bytes = await database.one(SELECT_SIZE)
            if state == "unfinished import":  # Its pages count as free until it completes.
                size_bytes, free_bytes = size_bytes + free_bytes, 0
            entries.append(_Entry(name, state, size_bytes, free_bytes))
        databases.forget(name)  # There may be more databases than the leader accepts connections.
    return entries


async def _read_states(tx: Transaction) -> dict[str, _State]:
    states: dict[str, _State] = dict.fromkeys(await tombstones.names(tx), "unfinished drop")
    states |= dict.fromkeys(await reservations.names(tx), "unfinished import")
    return states | {str(name): "ready" for (name,) in await tx.query("SELECT namespace FROM namespace_list")}


async def _refuse_controllers(databases: Databases) -> None:
    if await databases.unlisted(CONTROLLER).run(lambda tx: schema.definition(tx, "api_user"), read_only=True):
        raise errors.Refused(
            "controllerd manages this cluster's databases: to drop an application's, use the drop-database action"
        )


def _format(size_bytes: int) -> str:
    return f"{size_bytes / 2**20:.1f} MiB"
