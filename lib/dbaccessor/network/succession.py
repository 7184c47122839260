"""Starts an election when the leader's process has ended or is silent, without waiting for raft's election timeout.

The voter with the newest log has to start the election. So its proxy sends it raft's TimeoutNow, the message with which
a leader hands over leadership. Raft itself counts the votes. If a step of this module fails, raft's election timeout
applies. docs/explanation/leader-failover.md lists the conditions, and says how to remove this module.

Everything runs on the proxy's loop. The functions at the end of this module build messages to the local node, which
name another member as their sender. `dbaccessor.dqlite.raft.raftmessages` describes their layout.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import struct
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Final

from dbaccessor.dqlite import native
from dbaccessor.dqlite.raft.logcomparison import TERMS_OF_A_START
from dbaccessor.dqlite.raft.raftlog import LastEntry
from dbaccessor.dqlite.raft.raftmessages import CONNECT, REQUEST_VOTE, TIMEOUT_NOW
from dbaccessor.dqlite.values import WORD, encode_text, encode_u64
from dbaccessor.dqlite.wire import HEADER, HELLO
from dbaccessor.network import localnode
from dbaccessor.network.dial import Conversation, Dialer, DialError
from dbaccessor.network.localnode import LocalNode
from dbaccessor.network.preamble import MemberFact
from dbaccessor.network.raftterms import Terms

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
_PRE_VOTE: Final = 2


def of_proven_library(dialer: Dialer, version: str) -> Succession | None:
    """Return a Succession, or None for an untested libdqlite version, which may not understand our raft messages."""
    if version in native.PROVEN:
        return Succession(dialer)
    log.warning("libdqlite %s is not proven: a killed leader is replaced only after raft's election timeout", version)
    return None


def log_end(terms: Terms) -> LastEntry | None:
    """Return where the node's log ends, if the connection from its leader has ended or is silent; else None."""
    leading = terms.leading
    if leading is None or not (leading.ended or leading.silent) or leading.log_end is None or terms.word is None:
        return None
    return LastEntry(*leading.log_end)


def next_leader(ends: Mapping[int, LastEntry]) -> int:
    """Return the voter with the newest log. It can win, because no other voter has a newer log."""
    return max(ends, key=lambda i: (ends[i].term, ends[i].index, i))


@dataclass(frozen=True)
class Succession:
    """Chooses the next leader when the leader's process has ended or is silent. `dialer` reaches the other voters."""

    dialer: Dialer

    async def watch(self, current: Callable[[], Terms | None]) -> None:
        """Call `arrange` for each leader that becomes silent. `current` returns the node's terms. Runs until cancelled.

        Raft alone takes longer, because a follower gives no vote before its own election timeout has ended.
        """
        quiet, last = 0, None
        while True:
            step_seconds = self.dialer.timing.silence_seconds / _SILENT_STEPS
            steps = _LONG_SLEEP_STEPS if quiet < _LONG_SLEEP_STEPS else 1
            await asyncio.sleep(steps * step_seconds)
            terms = current()
            leading = None if terms is None else terms.leading
            if terms is None or leading is None or leading.ended:
                quiet, last = 0, None
                continue
            if (leading, leading.heard_at) == last:
                quiet += steps
            else:
                quiet = min(steps, int((time.monotonic() - leading.heard_at) / step_seconds))
                last = leading, leading.heard_at
            if quiet == _SILENT_STEPS:
                leading.silent = True
                await self.arrange(terms)

    async def catch_up(self, current: Callable[[], Terms | None]) -> None:
        """While there is no leader, bring the node into the newest term in which others ask for votes.

        Runs until cancelled. A voter in a newer term refuses to vote for a candidate in an older term. libdqlite's
        refusal does not contain the newer term, so the candidate never learns it. If this candidate has the newest log,
        no other node can win either, and the cluster would have no leader for ever.
        """
        while True:
            await asyncio.sleep(2 * self.dialer.timing.election_seconds)
            terms = current()
            if terms is not None and terms.asked_in:
                with contextlib.suppress(OSError), closing(LocalNode(terms.dqlite_id)) as node:
                    await self._begin_in(terms.asked_in, node)

    async def arrange(self, terms: Terms) -> None:
        """Start an election if the leader is lost and this node has the newest log. Takes under 2 election timeouts."""
        timing, word, end = self.dialer.timing, terms.word, log_end(terms)
        if word is None or end is None:
            return
        try:
            with closing(LocalNode(terms.dqlite_id)) as node:
                # Give up after the shortest election timeout: from then on, raft's own election is just as fast.
                async with asyncio.timeout(timing.election_seconds / 2):
                    silent = terms.leading is not None and terms.leading.silent
                    settled = await self._settle(node, word.leader, end, silent=silent)
                if settled is None:
                    return
                old, other = settled
                log.warning("leader %s has ended or is silent; this node starts an election", old.name)
                await self._ask_for_votes(node, old, lead_now(word.led, end))
                if not await self._is_led(node, timing.election_seconds):
                    log.warning("this node did not get a majority; it stops asking for votes")
                    # A lone candidate raises its term for ever, and would depose the others' leader on reconnecting.
                    await _end_candidacy(terms.dqlite_id, other, word.led + _TERMS)
        except (OSError, TimeoutError) as error:
            log.debug("the election is left to raft: %r", error)

    async def skip_terms(self, node: LocalNode) -> None:
        """Bring a node that has just started into a term that no leader has used yet, unless it follows a leader.

        If a majority of the disks was rolled back to an old state, their nodes could elect a leader in a term that an
        earlier leader has used. Raft would then take two different entries for the same one, because their index and
        term are equal. So the new term is made from the clock, which gives a later term than all earlier ones.
        """
        with contextlib.suppress(OSError):
            await self._begin_in(int(time.time()) * TERMS_OF_A_START, node)

    async def _begin_in(self, term: int, node: LocalNode) -> None:
        """Bring the node into this term, unless it is already in a later term or follows a leader. Raises OSError."""
        probe = await node.probe(self.dialer.timing.ask_seconds)
        other = None if probe is None else next((m for m in probe.members if m.dqlite_id != node.dqlite_id), None)
        if probe is not None and not probe.leader and other is not None:
            await _end_candidacy(node.dqlite_id, other, term)

    async def _settle(
        self, node: LocalNode, old_id: int, end: LastEntry, *, silent: bool
    ) -> tuple[MemberFact, MemberFact] | None:
        """If this node has to start the election, return the old leader and another voter; else None."""
        own_id, probe = node.dqlite_id, await node.probe(self.dialer.timing.ask_seconds)
        if probe is None:
            return None
        voters = {m.dqlite_id: m for m in probe.members if m.role == "voter"}
        majority = len(voters) // 2 + 1
        old = voters.pop(old_id, None)
        if old is None or old.name != probe.leader or voters.pop(own_id, None) is None or not voters:
            return None
        others = tuple(voters.values())
        _, has_ended = await asyncio.gather(_probe_connections(own_id, others), self._has_ended(old, silent=silent))
        if not has_ended:
            return None
        # On a dead connection, the first message is lost without an error, and the other machine answers with a reset.
        # Give this reset some time to arrive. The second message then opens a new connection.
        await asyncio.sleep(_PAUSE_SECONDS)
        await _probe_connections(own_id, others)
        # Ask where the other voters' logs end only now, so that the answers are still current when the election starts.
        ends = await asyncio.gather(*(self._log_end_of(other, old) for other in others))
        known = {m.dqlite_id: e for m, e in zip(others, ends, strict=True) if e is not None} | {own_id: end}
        return (old, others[0]) if len(known) >= majority and next_leader(known) == own_id else None

    async def _ask_for_votes(self, node: LocalNode, old: MemberFact, timeout_now: bytes) -> None:
        """Send `timeout_now` to the local node in the name of `old`, until the node no longer follows that leader."""
        # The node ignores this message while it still writes the old leader's last entries. So repeat the message.
        while (probe := await node.probe(self.dialer.timing.ask_seconds)) is not None and probe.leader == old.name:
            await _send_as(old, node.dqlite_id, timeout_now)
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
        ip = self.dialer.address_of(old.name)
        while True:
            try:
                await self.dialer.ask(ip)
            except DialError as error:
                if isinstance(error.__cause__, ConnectionRefusedError | TimeoutError):
                    return isinstance(error.__cause__, ConnectionRefusedError)
            else:
                return False
            await asyncio.sleep(_PAUSE_SECONDS)  # The process is ending, but its port does not refuse connections yet.

    async def _log_end_of(self, other: MemberFact, old: MemberFact) -> LastEntry | None:
        """Wait until `other` has lost the old leader too. Return where its log ends, or None if it does not say."""
        pause_seconds = _PAUSE_SECONDS
        with closing(Conversation(self.dialer, self.dialer.address_of(other.name))) as conversation:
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


async def _probe_connections(own_id: int, others: Sequence[MemberFact]) -> None:
    """Make the local node send a message to each of the other voters.

    Call this twice: the first message is lost if the connection is dead, and the second one opens a new connection.
    Otherwise the lost message would be a vote: see "A vote that is lost" in docs/reference/libdqlite-elections.md.
    """
    try:
        for other in others:
            await _send_as(other, own_id, connection_probe(other.dqlite_id))
    except OSError as error:
        log.debug("connections to the other voters were not tested: %r", error)


async def _end_candidacy(own_id: int, other: MemberFact, term: int) -> None:
    """End the local node's candidacy, by sending it a vote request for a later `term` in the name of `other`."""
    await _send_as(other, own_id, losing_vote_request(other.dqlite_id, term))


async def _send_as(member: MemberFact, own_id: int, message: bytes) -> None:
    with closing(await localnode.open_socket(own_id)) as stream:
        greeting = introduction(member.dqlite_id, member.name)
        await asyncio.get_running_loop().sock_sendall(stream, greeting + message)


def introduction(dqlite_id: int, name: str) -> bytes:
    """Return the first bytes of a raft connection. They name its sender."""
    body = encode_u64(dqlite_id) + encode_text(name)
    return HELLO + HEADER.pack(len(body) // WORD, CONNECT, 0, 0) + body


def connection_probe(dqlite_id: int) -> bytes:
    """Return a pre-vote request for term 0. The node's refusal tests its connection to the member `dqlite_id`."""
    return _message(REQUEST_VOTE, 0, dqlite_id, 0, 0, _PRE_VOTE)


def losing_vote_request(dqlite_id: int, term: int) -> bytes:
    """Return a request for a vote in `term`, which the node refuses because the sender's log is empty."""
    return _message(REQUEST_VOTE, term, dqlite_id, 0, 0, 0)


def lead_now(term: int, last: LastEntry) -> bytes:
    """Return raft's TimeoutNow message, with which a leader hands over leadership: the node starts an election at once.

    The node obeys only if it follows the message's sender in `term`, and its log ends with `last`. It then skips the
    pre-vote. So if it gets no majority, it starts one election after another, each in a new term.
    """
    return _message(TIMEOUT_NOW, term, last.index, last.term)


def _message(kind: int, *header: int) -> bytes:
    return struct.pack(f"<{2 + len(header)}Q", kind, 8 * len(header), *header)
