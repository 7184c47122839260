"""Writes the controllers' published addresses to agent.conf. Juju calls this the api-address-updater.

If agent.conf had only wrong addresses, the machine could never reach a controller again. So the updater removes old
addresses and certificate authorities only after it has reached a controller with the new ones
(docs/explanation/agent-connections.md). It asks for the authorities on each new connection, and then once an hour. That
is often enough, because the old authorities keep working for much longer than an hour after a change.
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

Groups = tuple[tuple[HostPort, ...], ...]

# The pause after a failure that does not end the connection: a full disk, another process's lock, or new addresses that
# do not answer yet.
_AGAIN_SECONDS = 5.0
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
        self._own = own
        self._pace = pace
        self._dice = rng or random.Random()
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
                    async with asyncio.timeout(_AGAIN_SECONDS):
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
                    problem = await self._take_addresses(connection) or ""
                except _FAILURES as error:
                    problem = str(error)
                    failed = True
                # Ask for the authorities even after that failure: unreachable addresses must not hide a rotation.
                try:
                    if clock() >= authorities_due:
                        await self._take_authorities(connection)
                        authorities_due = clock() + _AUTHORITIES_SECONDS
                except _FAILURES as error:
                    problem, failed = problem or str(error), True
                self._report_problem(problem)
                seconds = _AGAIN_SECONDS if failed else authorities_due - clock()
                await asyncio.wait([change], timeout=seconds)
                if change.done():
                    await change
                    change = asyncio.create_task(next_change())
        finally:
            change.cancel()
            await asyncio.gather(change, return_exceptions=True)

    async def _take_authorities(self, connection: Connection) -> None:
        answer = await connection.call("Machiner", 5, "CACert", None, BytesResult)
        published = answer.result.decode(errors="replace")
        conf = self._file.read()
        wanted = agent_conf.with_authorities(conf, published) if published.strip() else conf
        if wanted is conf:
            return
        try:
            await self._prove(((connection.address,),), wanted)
        except DialError as error:
            raise BadAgentConf(f"cannot trust the new CA certificates yet: {error}") from error
        await asyncio.to_thread(
            self._file.update, lambda c: agent_conf.with_authorities(c, published), with_backup=True
        )
        log.info("%s now trusts new CA certificates", conf.tag)

    async def _take_addresses(self, connection: Connection) -> str | None:
        """Write the controller's published addresses to agent.conf. Return None, or why the old addresses stay."""
        published = await connection.call("Machiner", 5, "APIHostPorts", None, HostPortsResult)
        wanted = usable(published.servers, self._inside(connection.address), connection.address)
        self._published = wanted
        if not wanted:
            return "the published list has no address that this machine can dial; keeping the old list"
        await self._write(wanted, connection.address)
        return None

    async def _write(self, wanted: Groups, answered: HostPort) -> None:
        """Write the new addresses to agent.conf. If none of them answers, keep the old ones too and raise DialError."""
        conf = self._file.read()
        new = {address for group in wanted for address in group}
        if agent_conf.has_servers(conf, wanted):
            return
        if answered not in new:
            # The backup keeps its own old addresses, because those of a reverted file may be obsolete.
            await self._put(lambda c: (*wanted, *(tuple(a for a in old if a not in new) for old in c.controllers)))
            await self._prove(wanted, conf)
        await self._put(lambda _: wanted)

    async def _put(self, groups: Callable[[AgentConf], Groups]) -> None:
        conf, written = await asyncio.to_thread(
            self._file.update, lambda c: agent_conf.with_servers(c, groups(c)), with_backup=True
        )
        if written:
            self._writes += 1
            log.info("%s: controllers are at %s", conf.tag, ", ".join(map(str, conf.apiaddresses)))

    async def _prove(self, wanted: Groups, conf: AgentConf) -> None:
        _, connection = await dial.dial(
            order.for_agent(wanted, self._dice),
            lambda address: self._connect(address, conf),
            discard=lambda connection: connection.close(),
            pace=self._pace,
        )
        await connection.close()

    def _inside(self, answered: HostPort) -> tuple[Network, ...]:
        """Return this machine's container networks. The agent skips addresses in them: they reach no other machine."""
        try:
            found = interfaces.container_networks(self._own())
        except OSError as error:
            log.warning("cannot read this machine's network interfaces: %s", error)
            return ()
        # If a controller has answered from one of these networks, it runs in a container on this machine. So leave this
        # network out of the result: the agent must go on dialling the addresses there.
        return tuple(network for network in found if not _lies_in(answered.host, network))

    def _report_problem(self, problem: str) -> None:
        if problem and problem != self._problem:
            log.warning("%s: %s", self._file.path, problem)
        self._problem = problem


def usable(published: messages.Servers, inside: Iterable[Network], answered: HostPort) -> Groups:
    """Return the addresses in `published` that this machine can dial, each controller's best one first. Pure.

    `inside` has the networks that exist only inside this machine. `answered` is the address of the controller that sent
    the list. If `answered` is a loopback address, the agent runs on the controller's machine, and may dial loopback
    addresses.
    """
    networks = tuple(inside)
    on_the_same = answered.scope == Scope.LOCAL_MACHINE
    purpose = Purpose.MACHINE_OR_CLOUD_LOCAL if on_the_same else Purpose.CLOUD_LOCAL
    groups = []
    for servers in published:
        outside = [a for a in dict.fromkeys(servers) if not any(_lies_in(a.host, network) for network in networks)]
        groups.append(scopes.prioritised(outside, purpose))
    return tuple(group for group in groups if group)


def _lies_in(host: str, network: Network) -> bool:
    ip = scopes.parse(host)
    return ip is not None and ip in network
