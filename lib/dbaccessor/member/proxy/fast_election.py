"""Starts an election when the leader's process has ended or is silent, without waiting for raft's election timeout.

The voter with the newest log has to start the election. So its proxy sends it raft's TimeoutNow, the message with which
a leader hands over leadership. Raft itself counts the votes. If a step of this module fails, raft's election timeout
applies. docs/contribute/member-internals.md lists the conditions.

Everything runs on the proxy's loop.

To remove the feature, delete this module, its tests, and its uses in `transport` and `proxy`. Then delete what is
unused: `log_end` and `leading` in `raft_terms` and `dqlite.raft.protocol`, and the handshake's field "bereft-at".
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field

from dbaccessor.dqlite import native
from dbaccessor.dqlite.local_node import LocalNode, MemberFact
from dbaccessor.dqlite.raft import requests
from dbaccessor.dqlite.raft.disk_log import LastEntry
from dbaccessor.network.dial import Conversation, Dialer, DialError
from dbaccessor.network.raft_terms import Terms
from dbaccessor.support import ticks
from dbaccessor.support.majority import quorum

log = logging.getLogger(__name__)

_PAUSE_SECONDS = 0.003
# `watch` sleeps in short steps, and acts after this many without data from the leader. It counts steps, not elapsed
# time, so that a pause of this process is not mistaken for silence of the leader.
_SILENT_STEPS = 12
# While the leader is heard, `watch` sleeps this many steps at once, so that an idle controller wakes up less often.
_LONG_SLEEP_STEPS = 4
# To end a failed candidacy, `arrange` moves the node this many terms past the old leader's. The node uses one term for
# each election, and will have used fewer than this by then.
_TERMS = 10
# `stay_connected` asks the other voters this often. A proxy closes a connection after 15 seconds without a question.
_KEEPALIVE_SECONDS = 2.0


def of_proven_library(dialer: Dialer, library: native.Library) -> FastElection | None:
    """Return a `FastElection`, or None for an untested libdqlite, which may not understand our raft messages."""
    if library.proven:
        return FastElection(dialer)
    log.warning(
        "libdqlite %s is untested: a killed leader is only replaced after raft's election timeout", library.version
    )
    return None


def log_end(terms: Terms) -> LastEntry | None:
    """Return where the node's log ends, if the connection from its leader has ended or is silent; else None."""
    leading = terms.leading
    if leading is None or not (leading.ended or leading.silent) or leading.log_end is None or terms.report is None:
        return None
    return LastEntry(*leading.log_end)


def next_leader(ends: Mapping[int, LastEntry]) -> int:
    """Return the voter with the newest log. It can win, because no other voter has a newer log."""
    return max(ends, key=lambda i: (ends[i].term, ends[i].index, i))


@dataclass(frozen=True)
class FastElection:
    """Chooses the next leader when the leader's process has ended or is silent. `dialer` reaches the other voters."""

    dialer: Dialer
    # The idle conversations with the other voters, by address. A task removes one while it uses it.
    _idle: dict[str, Conversation] = field(default_factory=dict)

    async def stay_connected(self, current: Callable[[], Terms | None]) -> None:
        """Under TLS, keep the connections open that an election needs. Runs until cancelled.

        Otherwise two followers spend most of an election on four handshakes: two for raft, and two to compare logs.
        """
        probed: set[tuple[Terms, str]] = set()
        try:
            while True:
                await ticks.next_tick(_KEEPALIVE_SECONDS)
                terms = current()
                if self.dialer.keyring is None or terms is None or terms.leading is None:
                    self._hang_up()
                    continue
                with closing(LocalNode(terms.dqlite_id)) as node:
                    followers = await self._ask_followers(node)
                    # Probe only after a restart of either side, because the message counts as raft's sign of life.
                    if new := [other for process, other in followers.items() if (terms, process) not in probed]:
                        await _probe_connections(node, new)
                        await asyncio.sleep(self.dialer.timing.reach_seconds)
                        await _probe_connections(node, new)
                    probed = {(terms, process) for process in followers}
        finally:
            self._hang_up()

    async def _ask_followers(self, node: LocalNode) -> dict[str, MemberFact]:
        """Return the other voters that follow this voter's leader, by process. Keep only their conversations."""
        probe = await node.probe(self.dialer.timing.ask_seconds)
        if probe is None or not probe.leader:
            return {}
        voters = {m.dqlite_id: m for m in probe.members if m.role == "voter" and m.name != probe.leader}
        others = voters.values() if voters.pop(node.dqlite_id, None) is not None else ()
        followers = {}
        addresses = set()
        for other in others:
            with suppress(DialError), ExitStack() as cleanup:
                conversation = cleanup.enter_context(closing(self._conversation_with(other)))
                answer = await conversation.ask()
                if (answer.dqlite_id, answer.leader) == (other.dqlite_id, probe.leader):
                    cleanup.pop_all()
                    self._idle[conversation.address] = conversation
                    addresses.add(conversation.address)
                    followers[answer.process] = other
        self._hang_up(kept=addresses)
        return followers

    def _conversation_with(self, other: MemberFact) -> Conversation:
        address = self.dialer.address_of(other.name)
        return self._idle.pop(address, None) or Conversation(self.dialer, address)

    def _hang_up(self, kept: Collection[str] = ()) -> None:
        for address in self._idle.keys() - kept:
            self._idle.pop(address).close()

    async def watch(self, current: Callable[[], Terms | None]) -> None:
        """Call `arrange` for each leader that becomes silent. `current` returns the node's terms. Runs until cancelled.

        Raft alone takes longer, because a follower gives no vote before its own election timeout has ended.
        """
        quiet = 0
        last = None
        while True:
            step_seconds = self.dialer.timing.silence_seconds / _SILENT_STEPS
            steps = _LONG_SLEEP_STEPS if quiet < _LONG_SLEEP_STEPS else 1
            await asyncio.sleep(steps * step_seconds)
            terms = current()
            leading = None if terms is None else terms.leading
            # While the local node is too busy to read, the lack of data says nothing about the leader.
            if terms is None or leading is None or leading.ended or leading.is_backed_up():
                quiet = 0
                last = None
                continue
            if (leading, leading.heard_at) == last:
                quiet += steps
            else:
                quiet = min(steps, int((time.monotonic() - leading.heard_at) / step_seconds))
                last = leading, leading.heard_at
            if quiet == _SILENT_STEPS:
                leading.silent = True
                await self.arrange(terms)

    async def arrange(self, terms: Terms) -> None:
        """Start an election if the leader is lost and this node has the newest log. Takes under 2 election timeouts."""
        timing = self.dialer.timing
        report = terms.report
        end = log_end(terms)
        if report is None or end is None:
            return
        try:
            with closing(LocalNode(terms.dqlite_id)) as node:
                # Give up after the shortest election timeout: from then on, raft's own election is just as fast.
                async with asyncio.timeout(timing.election_seconds / 2):
                    silent = terms.leading is not None and terms.leading.silent
                    settled = await self._settle(node, report.leader, end, silent=silent)
                if settled is None:
                    return
                old, other = settled
                log.warning("leader %s has exited or is not responding; starting an election", old.name)
                await self._ask_for_votes(node, old, requests.lead_now(report.led, end))
                if not await self._is_led(node, timing.election_seconds):
                    log.warning("this node did not win a majority; no longer requesting votes")
                    # A lone candidate raises its term for ever, and would depose the others' leader on reconnecting.
                    await node.send_as(other, requests.losing_vote_request(other.dqlite_id, report.led + _TERMS))
        except (OSError, TimeoutError) as error:
            log.debug("leaving the election to raft: %r", error)

    async def _settle(
        self, node: LocalNode, old_id: int, end: LastEntry, *, silent: bool
    ) -> tuple[MemberFact, MemberFact] | None:
        """If this node has to start the election, return the old leader and another voter; else None."""
        local_id = node.dqlite_id
        probe = await node.probe(self.dialer.timing.ask_seconds)
        if probe is None:
            return None
        voters = {m.dqlite_id: m for m in probe.members if m.role == "voter"}
        majority = quorum(len(voters))
        old = voters.pop(old_id, None)
        if old is None or old.name != probe.leader or voters.pop(local_id, None) is None or not voters:
            return None
        others = tuple(voters.values())
        _, has_ended = await asyncio.gather(_probe_connections(node, others), self._has_ended(old, silent=silent))
        if not has_ended:
            return None
        # On a dead connection, the first message is lost without an error, and the other machine answers with a reset.
        # Give this reset some time to arrive. The second message then opens a new connection.
        await asyncio.sleep(_PAUSE_SECONDS)
        await _probe_connections(node, others)
        # Ask where the other voters' logs end only now, so that the answers are still current when the election starts.
        ends = await asyncio.gather(*(self._log_end_of(other, old) for other in others))
        known = {m.dqlite_id: e for m, e in zip(others, ends, strict=True) if e is not None} | {local_id: end}
        return (old, others[0]) if len(known) >= majority and next_leader(known) == local_id else None

    async def _ask_for_votes(self, node: LocalNode, old: MemberFact, timeout_now: bytes) -> None:
        """Send `timeout_now` to the local node in the name of `old`, until the node no longer follows that leader."""
        # The node ignores this message while it still writes the old leader's last entries. So repeat the message.
        while (probe := await node.probe(self.dialer.timing.ask_seconds)) is not None and probe.leader == old.name:
            await node.send_as(old, timeout_now)
            await asyncio.sleep(_PAUSE_SECONDS)

    async def _is_led(self, node: LocalNode, limit_seconds: float) -> bool:
        """Wait until the local node leads, has a leader, or has stopped. Return False if the time is over first."""
        loop = asyncio.get_running_loop()
        until = loop.time() + limit_seconds
        while (probe := await node.probe(self.dialer.timing.ask_seconds)) is not None and not probe.leader:
            if loop.time() >= until:
                return False
            await asyncio.sleep(self.dialer.timing.heartbeat_seconds)
        return True

    async def _has_ended(self, old: MemberFact, *, silent: bool) -> bool:
        """Return whether the old leader is silent, or its port refuses connections because the process has ended."""
        if silent:
            return True
        address = self.dialer.address_of(old.name)
        while True:
            try:
                await self.dialer.ask(address)
            except DialError as error:
                if isinstance(error.__cause__, ConnectionRefusedError | TimeoutError):
                    return isinstance(error.__cause__, ConnectionRefusedError)
            else:
                return False
            await asyncio.sleep(_PAUSE_SECONDS)  # The process is ending, but its port does not refuse connections yet.

    async def _log_end_of(self, other: MemberFact, old: MemberFact) -> LastEntry | None:
        """Wait until `other` has lost the old leader too. Return where its log ends, or None if it does not say."""
        pause_seconds = _PAUSE_SECONDS
        with closing(self._conversation_with(other)) as conversation:
            while True:
                try:
                    answer = await conversation.ask()
                except DialError:
                    return None
                if answer.dqlite_id != other.dqlite_id or answer.leader != old.name:
                    return None
                if answer.log_end_without_leader is not None:
                    return answer.log_end_without_leader
                await asyncio.sleep(pause_seconds)
                pause_seconds *= 2


async def _probe_connections(node: LocalNode, others: Sequence[MemberFact]) -> None:
    """Make the local node send a message to each of the other voters.

    Call this twice: the first message is lost if the connection is dead, and the second one opens a new connection.
    Otherwise the lost message would be a vote: followers send each other nothing between elections, so they do not
    notice each other's restarts. The message is the node's refusal of a pre-vote request for term 0.
    """
    try:
        for other in others:
            await node.send_as(other, requests.connection_probe(other.dqlite_id))
    except OSError as error:
        log.debug("cannot test the connections to the other voters: %r", error)
