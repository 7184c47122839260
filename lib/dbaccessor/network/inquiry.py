"""Asks other members whether they run, before their data is replaced.

An ordinary question gives up after half a second, which proves nothing about a slow member. Here a member counts as
absent only if its name does not exist, if its machine refuses the connection, or if it stays silent for ten seconds.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field

from dbaccessor import timing
from dbaccessor.dqlite import quorum
from dbaccessor.network import dial, lookup
from dbaccessor.network.handshake import Answer
from dbaccessor.network.tls.cert_files import BadCredentials
from dbaccessor.support.text import host_port

_PAUSE_SECONDS = 0.2


@dataclass(frozen=True)
class Findings:
    """What was found at the members' addresses, by the id that each was asked for. An absent member is left out.

    A name with several IP addresses can give several `answers`. `unresolved` says why a lookup has not finished, and
    `refusals` why a member that runs has not answered.
    """

    answers: list[tuple[str, Answer]] = field(default_factory=list)
    unresolved: dict[str, str] = field(default_factory=dict)
    refusals: dict[str, str] = field(default_factory=dict)

    def doubt(self, listed: Collection[str]) -> str | None:
        """Return which member may serve although it has not answered, None if none may.

        Only the refusal of a `listed` member counts, because a former member's address may belong to a stranger now.
        """
        for member, problem in self.unresolved.items():
            return f"member {member} cannot be asked whether it is serving ({problem})"
        for member, problem in self.refusals.items():
            if member in listed:
                return f"member {member} is running, but will not tell this machine whether it is serving ({problem})"
        return None


class Inquiry:
    """The questions of one command, or of one start. It waits for each silent address once, and later only briefly."""

    def __init__(self) -> None:
        self._silent: set[str] = set()

    async def ask(self, dialer: dial.Dialer, addresses: Mapping[str, str]) -> Findings:
        """Ask these members at the same time. A lookup gets as much time as an answer."""
        silent_before = len(self._silent)
        findings = await self._ask_all(dialer, addresses)
        if len(self._silent) > silent_before:
            # The other members may have started, or elected a leader, during the wait.
            return await self._ask_all(dialer, addresses)
        return findings

    async def ask_until_settled(self, dialer: dial.Dialer, addresses: Mapping[str, str]) -> Findings:
        """Do what `ask` does, and also wait for the end of an election, for at most ten seconds."""
        return await self._ask_while(_may_be_electing, timing.ABSENT_SECONDS, dialer, addresses)

    async def ask_across_failover(self, dialer: dial.Dialer, addresses: Mapping[str, str]) -> Findings:
        """Do what `ask` does, and also wait a few seconds for a quorum that has just lost its leader.

        Nodes that have only just started get no time, because they may have been started with the restored member.
        """
        return await self._ask_while(_is_failing_over, 2 * dialer.timing.hold_seconds, dialer, addresses)

    async def _ask_while(
        self,
        is_unsettled: Callable[[Collection[Answer]], bool],
        seconds: float,
        dialer: dial.Dialer,
        addresses: Mapping[str, str],
    ) -> Findings:
        findings = await self.ask(dialer, addresses)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + seconds
        while is_unsettled([answer for _, answer in findings.answers]) and loop.time() < deadline:
            await asyncio.sleep(_PAUSE_SECONDS)
            findings = await self.ask(dialer, addresses)
        return findings

    async def _ask_all(self, dialer: dial.Dialer, addresses: Mapping[str, str]) -> Findings:
        findings = Findings()
        await asyncio.gather(*(self._ask_member(dialer, *member, findings) for member in addresses.items()))
        return findings

    async def _ask_member(self, dialer: dial.Dialer, member: str, address: str, findings: Findings) -> None:
        try:
            endpoints = await lookup.resolve_anew(
                address, dialer.book.port, timing.ABSENT_SECONDS, local_only=dialer.local_only
            )
        except lookup.Unfinished as error:
            findings.unresolved[member] = str(error)
            return
        except lookup.Unresolved:
            return
        places = [host_port.with_port(endpoint.ip, endpoint.port) for endpoint in endpoints]
        for reply in await asyncio.gather(*(self._ask_at(dialer, place) for place in places)):
            if isinstance(reply, Answer):
                findings.answers.append((member, reply))
            elif reply is not None:
                findings.refusals[member] = reply

    async def _ask_at(self, dialer: dial.Dialer, place: str) -> Answer | str | None:
        """Return the answer from this IP address and port, or why it is refused. Return None if no member is there."""
        seconds = max(dialer.timing.ask_seconds, 0 if place in self._silent else timing.ABSENT_SECONDS)
        patient = dataclasses.replace(dialer, timing=dataclasses.replace(dialer.timing, ask_seconds=seconds))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                return await _keep_asking(patient, place)
        self._silent.add(place)
        return None


async def ask_briefly(dialer: dial.Dialer, addresses: Mapping[str, str]) -> Findings:
    """Return only the answers that come at once. This is for `--force`, which needs no member's consent."""
    replies = await asyncio.gather(*map(dialer.ask, addresses.values()), return_exceptions=True)
    return Findings([(i, reply) for i, reply in zip(addresses, replies, strict=True) if isinstance(reply, Answer)])


async def _keep_asking(dialer: dial.Dialer, place: str) -> Answer | str | None:
    while True:
        try:
            return await dialer.ask(place)
        except (dial.RefusedByPeer, dial.Distrusted, dial.Barred) as error:
            return str(error)
        except dial.DialError as error:
            if isinstance(error.__cause__, BadCredentials):
                return str(error)
            if isinstance(error.__cause__, ConnectionRefusedError):
                return None
        await asyncio.sleep(_PAUSE_SECONDS)  # A missing route or a broken connection may pass.


def _may_be_electing(answers: Collection[Answer]) -> bool:
    """Return whether the leader is missing only for a moment. A node tells its last index after a longer time."""
    if any(answer.leader for answer in answers):
        return False
    return any(answer.running and not (answer.last_index or answer.empty) for answer in answers)


def _is_failing_over(answers: Collection[Answer]) -> bool:
    """Return whether a node has just lost its leader, and enough voters run to elect another."""
    if any(answer.leader for answer in answers):
        return False
    running = {answer.dqlite_id for answer in answers if answer.running}
    for answer in answers:
        voters = {member.dqlite_id for member in answer.members if member.role == "voter"}
        # A busy node lists no members, which does not prove that the quorum is lost.
        if answer.had_leader and (not voters or len(voters & running) >= quorum.quorum(len(voters))):
            return True
    return False
