"""Reads and writes the rows of API addresses, of spaces, and of the published lists.

Each function runs inside its caller's transaction on the `controller` database.

| table | content | written by |
|---|---|---|
| controller_node | the members, and where their nodes listen | dbaccessor |
| controller_api_address | the addresses of each controller | that controller (`controller.domain.addresses.reporter`) |
| space, subnet | the spaces | the operator or the charm |
| api_servers | the published lists | only the primary controller (`controller.domain.addresses.setter`) |
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from controller.api import scopes
from controller.domain.addresses.selection import Controller, Network, Servers, Spaces
from dbaccessor.client.aio.database import Transaction
from dbaccessor.conf import own_space_problem
from dbaccessor.dqlite.protocol.results import Rows
from dbaccessor.support import decoding

AGENTS: Final = "agents"
CLIENTS: Final = "clients"
MANAGEMENT_SPACE: Final = "juju-mgmt-space"  # This setting names the space whose addresses agents dial.

PUBLISHED: Final = "SELECT servers, revision, notes FROM api_servers WHERE audience = ?"
# A query that returns all addresses, spaces, settings and published lists as one row. Compare two results to detect a
# change in any of them.
ALL: Final = (
    "SELECT (SELECT json_group_array(json_array(controller_id, dqlite_bind_address)) FROM controller_node),"
    " (SELECT json_group_array(json_array(controller_id, address, port)) FROM controller_api_address),"
    " (SELECT json_group_array(name) FROM space), (SELECT json_group_array(json_array(cidr, space)) FROM subnet),"
    ' (SELECT json_group_array(json_array("key", value)) FROM controller_config),'
    " (SELECT json_group_array(json_array(audience, revision, servers, notes)) FROM api_servers)"
)


class BadSpace(ValueError):
    """A space name or subnet is invalid. The message identifies it and explains what is allowed."""


@dataclass(frozen=True)
class Published:
    """A published list. `revision` increases whenever the addresses change. `notes` are for the operator."""

    servers: Servers
    revision: int
    notes: tuple[str, ...] = ()


async def report(tx: Transaction, controller_id: str, addresses: Iterable[str], port: int) -> bool:
    """Replace the addresses that this controller has reported. Return whether anything changed.

    If `addresses` is empty, the old rows are kept, because the network may only be down briefly. Nothing is written for
    a controller that is still running after its removal from the cluster.
    """
    endpoints = {(address, port) for address in addresses}
    if not endpoints or not (await tx.query(_IS_MEMBER, (controller_id,))).rows:
        return False
    stored = await tx.query(
        "SELECT address, port FROM controller_api_address WHERE controller_id = ?", (controller_id,)
    )
    if set(stored.rows) == endpoints:
        return False
    await tx.execute("DELETE FROM controller_api_address WHERE controller_id = ?", (controller_id,))
    for address, number in sorted(endpoints):
        await tx.execute(
            "INSERT INTO controller_api_address (controller_id, address, port) VALUES (?, ?, ?)",
            (controller_id, address, number),
        )
    return True


_IS_MEMBER = "SELECT 1 FROM controller_node WHERE controller_id = ?"


async def controllers(tx: Transaction, default_port: int) -> tuple[Controller, ...]:
    """Return the addresses of all members. A controller that has not reported its port yet gets `default_port`."""
    nodes = await tx.query("SELECT controller_id, dqlite_bind_address FROM controller_node")
    rows = await tx.query("SELECT controller_id, address, port FROM controller_api_address")
    reported: dict[str, list[str]] = {}
    ports: dict[str, int] = {}
    for controller_id, address, port in rows.rows:
        reported.setdefault(str(controller_id), []).append(str(address))
        ports[str(controller_id)] = port
    return tuple(
        Controller(str(i), tuple(sorted(reported.get(str(i), ()))), str(bind), ports.get(str(i), default_port))
        for i, bind in nodes.rows
    )


async def setting(tx: Transaction, key: str) -> str:
    result = await tx.query('SELECT value FROM controller_config WHERE "key" = ?', (key,))
    return str(result.rows[0][0]) if result.rows else ""


async def put_setting(tx: Transaction, key: str, value: str) -> None:
    """Set a key in the controller_config table, or unset it if `value` is ""."""
    await tx.execute('DELETE FROM controller_config WHERE "key" = ?', (key,))
    if value:
        await tx.execute('INSERT INTO controller_config ("key", value) VALUES (?, ?)', (key, value))


async def forget_departed(tx: Transaction) -> None:
    await tx.execute(
        "DELETE FROM controller_api_address WHERE controller_id NOT IN (SELECT controller_id FROM controller_node)"
    )


async def published(tx: Transaction, audience: str) -> Published | None:
    return as_published(await tx.query(PUBLISHED, (audience,)))


def as_published(found: Rows) -> Published | None:
    """Parse the result of the PUBLISHED query. Return None if the list has not been published."""
    if not found.rows:
        return None
    text, revision, notes_column = found.rows[0]
    pairs = decoding.from_json(str(text), tuple[tuple[str, tuple[str, ...]], ...])
    servers = {controller_id: tuple(map(scopes.host_port, addresses)) for controller_id, addresses in pairs}
    return Published(servers, revision, notes(notes_column))


def notes(column: object) -> tuple[str, ...]:
    return decoding.from_json(str(column), tuple[str, ...])


async def publish(tx: Transaction, audience: str, wanted: Published) -> None:
    text = msgspec.json.encode([(i, [str(server) for server in servers]) for i, servers in wanted.servers.items()])
    await tx.execute(
        "INSERT INTO api_servers (audience, revision, servers, notes) VALUES (?, ?, ?, ?) ON CONFLICT (audience)"
        " DO UPDATE SET revision = excluded.revision, servers = excluded.servers, notes = excluded.notes",
        (audience, wanted.revision, text.decode(), msgspec.json.encode(wanted.notes).decode()),
    )


async def spaces(tx: Transaction) -> Spaces:
    subnets = await tx.query("SELECT cidr, space FROM subnet")
    names = await tx.query("SELECT name FROM space")
    return Spaces(
        {ipaddress.ip_network(str(cidr)): str(space) for cidr, space in subnets.rows},
        frozenset(str(row[0]) for row in names.rows),
    )


async def set_space(tx: Transaction, name: str, subnets: Iterable[str]) -> bool:
    """Make `subnets` the subnets of this space, and create the space if necessary. Return whether anything changed.

    A subnet that belongs to another space is moved to this one. Raises BadSpace before it changes anything.
    """
    cidrs = {str(network) for network in networks(subnets)}
    if problem := own_space_problem(name):
        raise BadSpace(problem)
    before = await spaces(tx)
    if name in before.names and {str(n) for n in before.subnets(name)} == cidrs:
        return False
    await tx.execute("INSERT INTO space (name) VALUES (?) ON CONFLICT (name) DO NOTHING", (name,))
    await tx.execute("DELETE FROM subnet WHERE space = ?", (name,))
    for cidr in sorted(cidrs):
        await tx.execute(
            "INSERT INTO subnet (cidr, space) VALUES (?, ?) ON CONFLICT (cidr) DO UPDATE SET space = excluded.space",
            (cidr, name),
        )
    return True


async def remove_space(tx: Transaction, name: str) -> bool:
    """Remove a space. Its subnets then belong to the default space. Return whether the space existed."""
    await tx.execute("DELETE FROM subnet WHERE space = ?", (name,))
    return (await tx.execute("DELETE FROM space WHERE name = ?", (name,))).rows_affected > 0


async def remove_subnet(tx: Transaction, subnet: Network) -> None:
    await tx.execute("DELETE FROM subnet WHERE cidr = ?", (str(subnet),))


def networks(subnets: Iterable[str]) -> Sequence[Network]:
    """Return the parsed subnets. Raises BadSpace, which names the invalid subnet."""
    parsed = []
    for text in subnets:
        try:
            parsed.append(ipaddress.ip_network(text))
        except ValueError as error:
            raise BadSpace(f"{text!r} is not a valid subnet, such as 10.1.0.0/16 or fd00:1::/64: {error}") from error
    return parsed
