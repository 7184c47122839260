"""Asks the other members whether they are running, before their data is replaced.

An ordinary poll times out after half a second, which proves nothing about a slow member. Here a member counts as absent
only if its host name does not exist, its machine refuses the connection, or it stays silent for ten seconds.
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
    """The results of polling the members' addresses, by the expected member id. Absent members are omitted.

    A host name with several IP addresses can produce several `answers`. `unresolved` holds the reasons for unfinished
    lookups, and `refusals` the reasons why running members did not respond.
    """

    answers: list[tuple[str, Answer]] = field(default_factory=list)
    unresolved: dict[str, str] = field(default_factory=dict)
    refusals: dict[str, str] = field(default_factory=dict)

    def doubt(self, listed: Collection[str]) -> str | None:
        """Describe a member that may be serving although it did not respond, or return None if there is none.

        Only a refusal by a `listed` member counts, because a former member's address may now belong to an unrelated
        host.
        """
        for member, problem in self.unresolved.items():
            return f"member {member} cannot be asked whether it is serving ({problem})"
        for member, problem in self.refusals.items():
            if member in listed:
                return f"member {member} is running, but will not tell this machine whether it is serving ({problem})"
        return None


class Inquiry:
    """The polls for one command or one start. It waits in full for each silent address once, and then only briefly."""

    def __init__(self) -> None:
        self._silent: set[str] = set()

    async def ask(self, dialer: dial.Dialer, addresses: Mapping[str, str]) -> Findings:
        """Poll these members concurrently. A lookup gets the same timeout as a response."""
        silent_before = len(self._silent)
        findings = await self._ask_all(dialer, addresses)
        if len(self._silent) > silent_before:
            # The other members may have started, or elected a leader, during the wait.
            return await self._ask_all(dialer, addresses)
        return findings

    async def ask_until_settled(self, dialer: dial.Dialer, addresses: Mapping[str, str]) -> Findings:
        """Like `ask`, but also wait up to ten seconds for an election to finish."""
        return await self._ask_while(_may_be_electing, timing.ABSENT_SECONDS, dialer, addresses)

    async def ask_across_failover(self, dialer: dial.Dialer, addresses: Mapping[str, str]) -> Findings:
        """Like `ask`, but also wait a few seconds for a quorum that has just lost its leader.

        Nodes that have only just started are not waited for, because they may have been started along with the restored
        member.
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
        targets = [host_port.with_port(endpoint.ip, endpoint.port) for endpoint in endpoints]
        for reply in await asyncio.gather(*(self._ask_at(dialer, target) for target in targets)):
            if isinstance(reply, Answer):
                findings.answers.append((member, reply))
            elif reply is not None:
                findings.refusals[member] = reply

    async def _ask_at(self, dialer: dial.Dialer, address: str) -> Answer | str | None:
        """Return the response from this IP address and port, the reason for a refusal, or None if it is absent."""
        seconds = max(dialer.timing.ask_seconds, 0 if address in self._silent else timing.ABSENT_SECONDS)
        patient_dialer = dataclasses.replace(dialer, timing=dataclasses.replace(dialer.timing, ask_seconds=seconds))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                return await _keep_asking(patient_dialer, address)
        self._silent.add(address)
        return None


async def ask_briefly(dialer: dial.Dialer, addresses: Mapping[str, str]) -> Findings:
    """Return only the responses that arrive promptly. This is for `--force`, which needs no member's consent."""
    replies = await asyncio.gather(*map(dialer.ask, addresses.values()), return_exceptions=True)
    return Findings([(i, reply) for i, reply in zip(addresses, replies, strict=True) if isinstance(reply, Answer)])


async def _keep_asking(dialer: dial.Dialer, address: str) -> Answer | str | None:
    while True:
        try:
            return await dialer.ask(address)
        except (dial.RefusedByPeer, dial.Distrusted, dial.Barred) as error:
            return str(error)
        except dial.DialError as error:
            if isinstance(error.__cause__, BadCredentials):
                return str(error)
            if isinstance(error.__cause__, ConnectionRefusedError):
                return None
        await asyncio.sleep(_PAUSE_SECONDS)  # A missing route or a broken connection may be temporary.


def _may_be_electing(answers: Collection[Answer]) -> bool:
    """Return whether the leader went missing only recently. A node reports its last index only after a longer wait."""
    if any(answer.leader for answer in answers):
        return False
    return any(answer.running and not (answer.last_index or answer.empty) for answer in answers)


def _is_failing_over(answers: Collection[Answer]) -> bool:
    """Return whether a node has just lost its leader, and enough voters are running to elect another."""
    if any(answer.leader for answer in answers):
        return False
    running = {answer.dqlite_id for answer in answers if answer.running}
    for answer in answers:
        voters = {member.dqlite_id for member in answer.members if member.role == "voter"}
        # A busy node lists no members, which does not prove that the quorum is lost.
        if answer.had_leader and (not voters or len(voters & running) >= quorum.quorum(len(voters))):
            return True
    return False
