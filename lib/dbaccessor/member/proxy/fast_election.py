"""Starts an election when the leader's process has exited or is silent, without waiting for raft's election timeout.

The voter with the newest log has to start the election, so its proxy sends it a TimeoutNow, the raft message with which
a leader transfers leadership. Raft itself counts the votes. If any step here fails, raft's election timeout applies.
docs/contribute/member-internals.md lists the conditions.

Everything runs on the proxy's loop.

To remove the feature, delete this module, its tests, and its uses in `transport` and `proxy`. Then delete what is
unused: `log_end` and `leading` in `raft_terms` and `dqlite.raft.protocol`, and the handshake's "bereft-at" field.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field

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
# While the leader is active, `watch` sleeps this many steps at a time, so that an idle controller wakes less often.
_LONG_SLEEP_STEPS = 4
# To end a failed candidacy, `start_if_leader_lost` moves the node this many terms past the old leader's. The node uses
# one term for each election, and will have used fewer than this by then.
_TERMS_TO_SKIP = 10
# `stay_connected` polls the other voters this often. A proxy closes a connection after 15 seconds without a request.
_KEEPALIVE_SECONDS = 2.0


def log_end(terms: Terms) -> LastEntry | None:
    """Return where the node's log ends if the connection from its leader is closed or silent, or else None."""
    leading = terms.leading
    if leading is None or not (leading.ended or leading.silent) or leading.log_end is None or terms.report is None:
        return None
    return LastEntry(*leading.log_end)


def next_leader(ends: Mapping[int, LastEntry]) -> int:
    """Return the voter with the newest log. It can win, because no other voter has a newer log."""
    return max(ends, key=lambda i: (ends[i].term, ends[i].index, i))


@dataclass(frozen=True)
class FastElection:
    """Chooses the next leader when the leader's process has exited or is silent. `dialer` reaches the other voters."""

    dialer: Dialer
    # The idle conversations with the other voters, by address. A task removes one while it uses it.
    _idle: dict[str, Conversation] = field(default_factory=dict)

    async def stay_connected(self, current: Callable[[], Terms | None]) -> None:
        """With TLS, keep open the connections that an election needs. Runs until cancelled.

        Otherwise two followers spend most of an election on four handshakes: two for raft, and two to compare logs.
        """
        probed: set[tuple[Terms, str]] = set()
        try:
            while True:
                await ticks.next_tick(_KEEPALIVE_SECONDS)
                terms = current()
                if self.dialer.keyring is None or terms is None or terms.leading is None:
                    self._close_idle()
                    continue
                with closing(LocalNode(terms.dqlite_id)) as node:
                    followers = await self._ask_followers(node)
                    # Probe only after either side restarts, because raft treats the message as a sign of life.
                    if unprobed := [other for process, other in followers.items() if (terms, process) not in probed]:
                        await _probe_connections(node, unprobed)
                        await asyncio.sleep(self.dialer.timing.reach_seconds)
                        await _probe_connections(node, unprobed)
                    probed = {(terms, process) for process in followers}
        finally:
            self._close_idle()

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
        self._close_idle(kept=addresses)
        return followers

    def _conversation_with(self, other: MemberFact) -> Conversation:
        address = self.dialer.address_of(other.name)
        return self._idle.pop(address, None) or Conversation(self.dialer, address)

    def _close_idle(self, kept: Collection[str] = ()) -> None:
        for address in self._idle.keys() - kept:
            self._idle.pop(address).close()

    async def watch(self, current: Callable[[], Terms | None]) -> None:
        """Call `start_if_leader_lost` for each silent leader, until cancelled. `current` returns the node's terms.

        Raft alone takes longer, because a follower grants no vote until its own election timeout has expired.
        """
        quiet_steps = 0
        last_heard = None
        while True:
            step_seconds = self.dialer.timing.silence_seconds / _SILENT_STEPS
            steps = _LONG_SLEEP_STEPS if quiet_steps < _LONG_SLEEP_STEPS else 1
            await asyncio.sleep(steps * step_seconds)
            terms = current()
            leading = None if terms is None else terms.leading
            # While the local node is too busy to read, the lack of data says nothing about the leader.
            if terms is None or leading is None or leading.ended or leading.is_backed_up():
                quiet_steps = 0
                last_heard = None
                continue
            if (leading, leading.heard_at) == last_heard:
                quiet_steps += steps
            else:
                quiet_steps = min(steps, int((time.monotonic() - leading.heard_at) / step_seconds))
                last_heard = leading, leading.heard_at
            if quiet_steps == _SILENT_STEPS:
                leading.silent = True
                await self.start_if_leader_lost(terms)

    async def start_if_leader_lost(self, terms: Terms) -> None:
        """Start an election if the leader is lost and this node has the newest log. Takes under 2 election timeouts."""
        timing = self.dialer.timing
        report = terms.report
        local_end = log_end(terms)
        if report is None or local_end is None:
            return
        try:
            with closing(LocalNode(terms.dqlite_id)) as node:
                # Give up after the shortest election timeout: from then on, raft's own election is just as fast.
                async with asyncio.timeout(timing.election_seconds / 2):
                    is_silent = terms.leading is not None and terms.leading.silent
                    plan = await self._plan_election(node, report.leader, local_end, silent=is_silent)
                if plan is None:
                    return
                old_leader, other_voter = plan
                log.warning("leader %s has exited or is not responding; starting an election", old_leader.name)
                await self._ask_for_votes(node, old_leader, requests.lead_now(report.led, local_end))
                if not await self._wait_for_leader(node, timing.election_seconds):
                    log.warning("this node did not win a majority; no longer requesting votes")
                    # A lone candidate raises its term forever, and would depose the others' leader on reconnecting.
                    await node.send_as(
                        other_voter, requests.losing_vote_request(other_voter.dqlite_id, report.led + _TERMS_TO_SKIP)
                    )
        except (OSError, TimeoutError) as error:
            log.debug("leaving the election to raft: %r", error)

    async def _plan_election(
        self, node: LocalNode, old_id: int, end: LastEntry, *, silent: bool
    ) -> tuple[MemberFact, MemberFact] | None:
        """If this node should start the election, return the old leader and another voter. Otherwise return None."""
        local_id = node.dqlite_id
        probe = await node.probe(self.dialer.timing.ask_seconds)
        if probe is None:
            return None
        voters = {m.dqlite_id: m for m in probe.members if m.role == "voter"}
        majority = quorum(len(voters))
        old_leader = voters.pop(old_id, None)
        if old_leader is None or old_leader.name != probe.leader or voters.pop(local_id, None) is None or not voters:
            return None
        others = tuple(voters.values())
        _, is_gone = await asyncio.gather(
            _probe_connections(node, others), self._is_leader_gone(old_leader, silent=silent)
        )
        if not is_gone:
            return None
        # On a dead connection, the first message is lost without an error, and the other machine responds with a reset.
        # Give the reset time to arrive. The second message then opens a new connection.
        await asyncio.sleep(_PAUSE_SECONDS)
        await _probe_connections(node, others)
        # Ask for the other voters' log ends last, so that the responses are still current when the election starts.
        ends = await asyncio.gather(*(self._log_end_of(other, old_leader) for other in others))
        log_ends = {m.dqlite_id: e for m, e in zip(others, ends, strict=True) if e is not None} | {local_id: end}
        return (old_leader, others[0]) if len(log_ends) >= majority and next_leader(log_ends) == local_id else None

    async def _ask_for_votes(self, node: LocalNode, old_leader: MemberFact, timeout_now: bytes) -> None:
        """Send `timeout_now` to the local node on behalf of `old_leader`, until the node stops following it."""
        # The node ignores this message while it is still writing the old leader's last entries, so repeat it.
        while (
            probe := await node.probe(self.dialer.timing.ask_seconds)
        ) is not None and probe.leader == old_leader.name:
            await node.send_as(old_leader, timeout_now)
            await asyncio.sleep(_PAUSE_SECONDS)

    async def _wait_for_leader(self, node: LocalNode, limit_seconds: float) -> bool:
        """Wait until the local node leads, has a leader, or has stopped. Return False on timeout."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + limit_seconds
        while (probe := await node.probe(self.dialer.timing.ask_seconds)) is not None and not probe.leader:
            if loop.time() >= deadline:
                return False
            await asyncio.sleep(self.dialer.timing.heartbeat_seconds)
        return True

    async def _is_leader_gone(self, old_leader: MemberFact, *, silent: bool) -> bool:
        """Return whether the old leader is silent, or its port refuses connections because the process has exited."""
        if silent:
            return True
        address = self.dialer.address_of(old_leader.name)
        while True:
            try:
                await self.dialer.ask(address)
            except DialError as error:
                if isinstance(error.__cause__, ConnectionRefusedError | TimeoutError):
                    return isinstance(error.__cause__, ConnectionRefusedError)
            else:
                return False
            await asyncio.sleep(_PAUSE_SECONDS)  # The process is exiting, but its port is still open.

    async def _log_end_of(self, other: MemberFact, old_leader: MemberFact) -> LastEntry | None:
        """Wait until `other` has also lost the old leader. Return where its log ends, or None if that is unknown."""
        pause_seconds = _PAUSE_SECONDS
        with closing(self._conversation_with(other)) as conversation:
            while True:
                try:
                    answer = await conversation.ask()
                except DialError:
                    return None
                if answer.dqlite_id != other.dqlite_id or answer.leader != old_leader.name:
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
