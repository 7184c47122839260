"""Writes the controllers' published addresses to agent.conf. Juju calls this the api-address-updater.

If agent.conf contained only wrong addresses, the machine could never reach a controller again. The updater therefore
removes old addresses and CA certificates only after it has reached a controller with the new ones
(docs/explanation/controller-ha.md). It fetches the CA certificates on each new connection, and then once an hour.
That is often enough, because the old ones keep working for much longer than an hour after a change.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from controller.api import dial, interfaces, messages, scopes
from controller.api.agent import agent_conf, order
from controller.api.agent.agent_conf import AgentConf, BadAgentConf
from controller.api.agent.caller import Caller, Connect
from controller.api.agent.conf_file import AgentConfFile
from controller.api.connection import Connection
from controller.api.dial import DialError, Pace
from controller.api.interfaces import Interface, Network
from controller.api.messages import BytesResult, HostPortsResult, RequestFailed
from controller.api.scopes import HostPort, Purpose, Scope

log = logging.getLogger(__name__)

type Groups = tuple[tuple[HostPort, ...], ...]

# The retry delay after a failure that leaves the connection open: a full disk, another process's lock, or new addresses
# that are not responding yet.
_RETRY_SECONDS = 5.0
_AUTHORITIES_SECONDS = 3600.0
_FAILURES = (RequestFailed, DialError, BadAgentConf)


class Updater:
    """The worker that keeps the addresses up to date. `own` returns the network interfaces of this machine."""

    def __init__(
        self,
        file: AgentConfFile,
        caller: Caller,
        connect: Connect,
        *,
        own: Callable[[], Sequence[Interface]] = interfaces.current,
        pace: Pace = dial.AGENT,
        rng: random.Random | None = None,
    ) -> None:
        self._file = file
        self._caller = caller
        self._connect = connect
        self._local_interfaces = own
        self._pace = pace
        self._rng = rng or random.Random()
        self._published: Groups = ()
        self._problem = ""
        self._writes = 0

    async def run(self) -> None:
        while True:
            connected = await self._caller.connected()
            try:
                await self._watch(connected.connection)
            except RequestFailed as error:
                # The usual cause is that the connection has ended. Then `Caller` is already opening another one.
                self._report_problem(f"cannot read the controllers' addresses: {error}")
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_RETRY_SECONDS):
                        await connected.connection.until_over()

    def report(self) -> dict[str, Any]:
        """Return the latest published addresses, and the problem that keeps them out of agent.conf, or ""."""
        servers = [[str(address) for address in group] for group in self._published]
        return {"servers": servers, "problem": self._problem, "writes": self._writes}

    async def _watch(self, connection: Connection) -> None:
        next_change = await connection.watch("Machiner", 5, "WatchAPIHostPorts")
        change = asyncio.create_task(next_change())
        clock = asyncio.get_running_loop().time
        authorities_due = 0.0
        try:
            while True:
                problem = ""
                failed = False
                try:
                    problem = await self._update_addresses(connection) or ""
                except _FAILURES as error:
                    problem = str(error)
                    failed = True
                # Fetch the CA certificates even after a failure, so that unreachable addresses don't hide a rotation.
                try:
                    if clock() >= authorities_due:
                        await self._update_authorities(connection)
                        authorities_due = clock() + _AUTHORITIES_SECONDS
                except _FAILURES as error:
                    problem, failed = problem or str(error), True
                self._report_problem(problem)
                seconds = _RETRY_SECONDS if failed else authorities_due - clock()
                await asyncio.wait([change], timeout=seconds)
                if change.done():
                    await change
                    change = asyncio.create_task(next_change())
        finally:
            change.cancel()
            await asyncio.gather(change, return_exceptions=True)

    async def _update_authorities(self, connection: Connection) -> None:
        response = await connection.call("Machiner", 5, "CACert", None, BytesResult)
        published = response.result.decode(errors="replace")
        conf = self._file.read()
        new_conf = agent_conf.with_authorities(conf, published) if published.strip() else conf
        if new_conf is conf:
            return
        try:
            await self._prove(((connection.address,),), new_conf)
        except DialError as error:
            raise BadAgentConf(f"cannot trust the new CA certificates yet: {error}") from error
        await asyncio.to_thread(
            self._file.update, lambda c: agent_conf.with_authorities(c, published), with_backup=True
        )
        log.info("%s now trusts new CA certificates", conf.tag)

    async def _update_addresses(self, connection: Connection) -> str | None:
        """Write the published addresses to agent.conf. Return None, or the reason for keeping the old addresses."""
        published = await connection.call("Machiner", 5, "APIHostPorts", None, HostPortsResult)
        groups = reachable_servers(published.servers, self._container_networks(connection.address), connection.address)
        self._published = groups
        if not groups:
            return "the published list has no address that this machine can dial; keeping the old list"
        await self._switch_addresses(groups, connection.address)
        return None

    async def _switch_addresses(self, groups: Groups, connected_address: HostPort) -> None:
        """Switch agent.conf to the new addresses. If none responds, keep the old ones too and raise DialError."""
        conf = self._file.read()
        new_addresses = {address for group in groups for address in group}
        if agent_conf.has_servers(conf, groups):
            return
        if connected_address not in new_addresses:
            # The backup keeps its own old addresses, because those of a reverted file may be obsolete.
            await self._write_addresses(
                lambda c: (*groups, *(tuple(a for a in old if a not in new_addresses) for old in c.controllers))
            )
            await self._prove(groups, conf)
        await self._write_addresses(lambda _: groups)

    async def _write_addresses(self, groups: Callable[[AgentConf], Groups]) -> None:
        conf, written = await asyncio.to_thread(
            self._file.update, lambda c: agent_conf.with_servers(c, groups(c)), with_backup=True
        )
        if written:
            self._writes += 1
            log.info("%s: controllers are at %s", conf.tag, ", ".join(map(str, conf.apiaddresses)))

    async def _prove(self, groups: Groups, conf: AgentConf) -> None:
        """Check that a controller can be reached at one of these addresses with `conf`. Raises DialError."""
        _, connection = await dial.dial(
            order.for_agent(groups, self._rng),
            lambda address: self._connect(address, conf),
            discard=lambda connection: connection.close(),
            pace=self._pace,
        )
        await connection.close()

    def _container_networks(self, connected_address: HostPort) -> tuple[Network, ...]:
        """Return this machine's container networks, which the agent skips because they lead to no other machine."""
        try:
            networks = interfaces.container_networks(self._local_interfaces())
        except OSError as error:
            log.warning("cannot read this machine's network interfaces: %s", error)
            return ()
        # If the connected controller is in one of these networks, it runs in a container on this machine. Leave that
        # network out of the result, so that the agent keeps dialling its addresses.
        return tuple(network for network in networks if not _is_in_network(connected_address.host, network))

    def _report_problem(self, problem: str) -> None:
        if problem and problem != self._problem:
            log.warning("%s: %s", self._file.path, problem)
        self._problem = problem


def reachable_servers(published: messages.Servers, inside: Iterable[Network], answered: HostPort) -> Groups:
    """Return the addresses in `published` that this machine can dial, each controller's best one first. Pure.

    `inside` lists the networks that exist only inside this machine. `answered` is the address of the controller that
    sent the list. If `answered` is a loopback address, the agent runs on the controller's machine, and may dial
    loopback addresses.
    """
    networks = tuple(inside)
    is_same_machine = answered.scope == Scope.LOCAL_MACHINE
    purpose = Purpose.MACHINE_OR_CLOUD_LOCAL if is_same_machine else Purpose.CLOUD_LOCAL
    groups = []
    for servers in published:
        external = [
            a for a in dict.fromkeys(servers) if not any(_is_in_network(a.host, network) for network in networks)
        ]
        groups.append(scopes.prioritised(external, purpose))
    return tuple(group for group in groups if group)


def _is_in_network(host: str, network: Network) -> bool:
    ip = scopes.parse(host)
    return ip is not None and ip in network
