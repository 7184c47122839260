"""Follows members to new addresses, and lets only one process speak for each member.

Each process has a random token, which it shows in every Hello and Answer. A process that another has replaced, or that
calls while the member answers elsewhere, is *barred*: it gets no raft connection, and stops its node when it learns so.
Under the charm this module does nothing, because Juju tells every controller the addresses.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.protocol.connection import Role
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.peer_watch import PeerWatch
from dbaccessor.member.policy import moves
from dbaccessor.member.policy.actions import Wait
from dbaccessor.member.proxy import listener
from dbaccessor.member.proxy.advertisement import Advertisement
from dbaccessor.member.proxy.peer_news import Call, PeerNews
from dbaccessor.member.proxy.proxy import Proxy
from dbaccessor.member.roster import Roster
from dbaccessor.modes import Rule
from dbaccessor.network.dial import AddressBook, Dialer, DialError
from dbaccessor.network.handshake import Answer, Sighting
from dbaccessor.state.identity import controller_of
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_PAUSE_SECONDS: Final = 0.25
_FOLLOWS = (
    "this member will switch to the new address once that changes; or restart it with the new address in its member"
    " list"
)
_ONLY_ONE = "run only one process for each member: stop the unwanted process"


@dataclass(kw_only=True)
class AddressWatch:
    """Follows members that have moved, and bars a second process of a member. Use this on the worker's loop."""

    roster: Roster
    advertisement: Advertisement
    dialer: Dialer
    proxy: Proxy
    peer_news: PeerNews
    peers: PeerWatch
    cluster_view: Callable[[], ClusterView]

    def __post_init__(self) -> None:
        self._processes: dict[str, str] = {}  # The process that last ran each member's node.
        self._silent_since: dict[str, float] = {}
        self._not_followed: dict[str, str] = {}
        self._barred_by = ""

    async def run(self) -> None:
        while True:
            await ticks.next_tick(_PAUSE_SECONDS)
            await self.round()

    async def round(self) -> None:
        calls = self.peer_news.recent_calls()
        if (conf := self._conf) is None:
            return
        answers = self._answers(conf)
        await self._bar_second_processes(answers, calls)
        self.advertisement.tell(
            Sighting(i, a, answers[i].process if i in answers else "") for i, a in conf.others.items()
        )
        self._correct_ids(conf, answers)
        await self._follow(calls)

    def id_in_cluster(self) -> str | None:
        """Return the other id that the leader has for this address, if this member has not begun to join."""
        ids = self._ids_here(lambda answer: answer.leading)
        return ids.pop() if len(ids) == 1 else None

    def wrong_id(self) -> Wait | None:
        """Return a Wait if the cluster has another id for this address. A join would leave a node of the wrong id."""
        if (conf := self._conf) is None:
            return None
        is_led = any(answer.leading for answer in self._answers(conf).values())
        if not (ids := self._ids_here(lambda answer: answer.leading if is_led else bool(answer.leader))):
            return None
        real = min(ids)
        address = conf.local_address
        reason = f"the cluster knows {address} as member {real}, not as {conf.controller_id}"
        return Wait("id", reason, f"if this persists, restart this member with {real}={address} in `members`")

    def _ids_here(self, counts: Callable[[Answer], bool]) -> set[str]:
        conf = self._conf
        if conf is None or not conf.has_rule(Rule.TAKE_ID_FROM_LEADER):
            return set()
        if self.advertisement.identity or self.roster.known.members.held:
            return set()
        answers = self._answers(conf)
        is_listed = any(seen.controller_id == conf.controller_id for a in answers.values() for seen in a.sightings)
        if is_listed and conf.controller_id != conf.local_address:
            return set()  # The id was given. This member may have another's address now, or the leader an old list.
        ids = (_id_at_local_address(conf, answer) for answer in answers.values() if counts(answer))
        return {i for i in ids if i is not None}

    def second_process(self) -> Wait | None:
        """Return a Wait if this process must not run the node now, because another process is or was this member."""
        if (conf := self._conf) is None:
            return None
        me = conf.controller_id
        process = self.dialer.process
        answers = self._answers(conf)
        self._barred_by = self._barred_by or next((i for i, answer in answers.items() if process in answer.barred), "")
        if self._barred_by:
            reason = f"{conf.noun} {self._barred_by} has accepted another process as {conf.noun} {me}"
            return Wait("duplicate", reason, f"{_ONLY_ONE}; to keep this one, restart it afterwards")
        if self.proxy.facts.running:
            return None
        for witness, seen in _sightings(answers, me):
            # A process that had this very address has ended, because this one listens there.
            had_it = conf.listen is None and self.dialer.book.is_same(seen.address, conf.local_address or "")
            if seen.process != process and not had_it:
                reason = (
                    f"{conf.noun} {witness} is in contact with another process running as {conf.noun} {me}, at"
                    f" {seen.address}"
                )
                return Wait("duplicate", reason, _ONLY_ONE)
        return None

    def waits(self) -> tuple[tuple[str, str, str], ...]:
        """Return (topic, reason, remedy) for each member whose address is the reason why it is not reached."""
        if (conf := self._conf) is None:
            return ()
        found = {
            i: (problem, "correct the name or the member list; this member will keep retrying")
            for i, problem in self.peers.address_problems().items()
        } | {i: (reason, _FOLLOWS) for i, reason in self._not_followed.items()}
        return self._loopback_waits(conf) + tuple(
            (f"address of {i}", f"{conf.noun} {i}: {found[i][0]}", found[i][1]) for i in conf.others if i in found
        )

    def _loopback_waits(self, conf: ControllerConf) -> tuple[tuple[str, str, str], ...]:
        """Return a wait if no other member can reach this running node. One that does not run has a listen problem."""
        problem = listener.loopback_problem(conf, self.proxy.listening, conf.others.values())
        return (("loopback", problem.cause, problem.remedy),) if problem and self.proxy.facts.running else ()

    @property
    def _conf(self) -> ControllerConf | None:
        conf = self.roster.conf
        return conf if conf is not None and conf.has_rule(Rule.FOLLOW_MOVED_MEMBERS) else None

    def _answers(self, conf: ControllerConf) -> dict[str, Answer]:
        listed = conf.others
        return {i: answer for i, answer in self.peers.answers().items() if i in listed and self._is_ours(answer)}

    def _is_ours(self, answer: Answer) -> bool:
        is_named_alike = answer.cluster_uuid in ("", self.advertisement.cluster.name)
        is_barred = answer.process in self.dialer.barred
        return is_named_alike and not is_barred and not self.advertisement.is_foreign(answer)

    async def _bar_second_processes(self, answers: Mapping[str, Answer], calls: Mapping[str, Call]) -> None:
        running = {i: answer.process for i, answer in answers.items() if answer.running and self._counts(answer)}
        # The member has answered after such a process began to call. So both have existed at the same time. Decide
        # before any await, because `peers` may then have the time of a newer answer than the one in `answers`.
        second = [
            process
            for process, call in calls.items()
            if call.has_node
            and running.get(call.controller_id, process) != process
            and call.controller_id not in self.peers.asked_before(call.first_at)
        ]
        for member in running:
            await self._accept(answers[member])
        for process in second:
            await self.advertisement.bar(process)

    def _counts(self, answer: Answer) -> bool:
        """Return whether the process is of this node's epoch. No other may be the reason to bar a member."""
        identity = self.advertisement.identity
        return bool(answer.process) and identity is not None and answer.epoch == identity.epoch

    async def _accept(self, answer: Answer) -> None:
        if self._counts(answer):
            before = self._processes.get(answer.controller_id, answer.process)
            self._processes[answer.controller_id] = answer.process
            if before != answer.process:
                await self.advertisement.bar(before)

    def _correct_ids(self, conf: ControllerConf, answers: Mapping[str, Answer]) -> None:
        """Take the real id of each member that is listed only by its address, and knows itself by that address."""
        nodes = {known.controller_id for known in self.roster.known.members.known}
        nodes |= {controller_of(member.name) for member in self.cluster_view().members}
        for guess, answer in self.peers.occupants().items():
            real = answer.controller_id
            is_guess = conf.others.get(guess) == guess and guess not in nodes
            if not is_guess or real in ("", conf.controller_id, *conf.departed):
                continue
            is_rival = real in conf.others and not (
                self._is_ours(answer) and answers.get(real, answer).process == answer.process
            )
            if self.dialer.book.is_same(answer.address, guess) and not is_rival:
                log.info("the member at %s is %s %s", guess, conf.noun, real)
                self.roster.remember_alias(guess, real)
                self.peers.ask_now()

    async def _follow(self, calls: Mapping[str, Call]) -> None:
        """Look for each silent member where it has called from, where others reach it, and where the file lists it."""
        if (conf := self._conf) is None:
            return
        now = time.monotonic()
        answers = self._answers(conf)
        places = []
        self._silent_since = {i: self._silent_since.get(i, now) for i in self.peers.silent() & conf.others.keys()}
        for member in self._silent_since:
            addresses = {call.address for call in calls.values() if call.controller_id == member}
            addresses |= {seen.address for _, seen in _sightings(answers, member)} | {self.roster.listed[member]}
            places += [(member, a) for a in addresses if not self.dialer.book.is_same(a, conf.others[member])]
        asked = await asyncio.gather(*(self._ask(*place) for place in places))
        found = {member: (a, answer) for (member, a), answer in zip(places, asked, strict=True) if answer is not None}
        self._not_followed = {}
        if not found or conf is not self.roster.conf:
            return
        evidence = self._evidence(conf, found)
        hold_seconds = self.dialer.timing.hold_seconds
        for member in found.keys() & self.peers.silent():
            address, answer = found[member]
            obstacle = moves.obstacle(member, evidence, is_long_silent=now - self._silent_since[member] >= hold_seconds)
            if obstacle is None or answer.process == self._processes.get(member):
                log.info("%s %s has moved from %s to %s", conf.noun, member, conf.others[member], address)
                await self._accept(answer)
                self.roster.remember_move(member, address)
                self.peers.ask_now()
            else:
                self._not_followed[member] = f"it responds at the new address {address}, but {obstacle}"

    async def _ask(self, member: str, address: str) -> Answer | None:
        try:
            answer = await self.dialer.ask(address)
        except DialError:
            return None
        return answer if answer.controller_id == member and self._is_ours(answer) else None

    def _evidence(self, conf: ControllerConf, found: Mapping[str, tuple[str, Answer]]) -> moves.Evidence:
        answers = self._answers(conf) | {member: answer for member, (_, answer) in found.items()}
        voters = {known.controller_id for known in self.roster.known.members.known if known.role == "voter"}
        voters |= {controller_of(member.name) for member in self.cluster_view().members if member.role is Role.VOTER}
        return moves.Evidence(
            voters=voters - {conf.controller_id},
            witnesses={i for i, answer in answers.items() if answer.process},
            ended=self.peers.ended(),
            reached_by={
                member: [witness for witness, seen in _sightings(answers, member) if seen.process != answer.process]
                for member, (_, answer) in found.items()
            },
        )


def _id_at_local_address(conf: ControllerConf, answer: Answer) -> str | None:
    """Return the other id that the answering member has for this one's address, None if it has none."""
    me = conf.controller_id
    address = conf.local_address or ""
    book = AddressBook(conf.dqlite_port)
    nodes = {controller_of(member.name) for member in answer.members}
    for seen in answer.sightings:
        is_guess = seen.controller_id == seen.address and seen.controller_id not in nodes
        if book.is_same(seen.address, address) and seen.controller_id != me and not is_guess:
            return seen.controller_id
    return None


def _sightings(answers: Mapping[str, Answer], member: str) -> Iterator[tuple[str, Sighting]]:
    """Yield each controller that reaches `member` now, and what it says about it."""
    for witness, answer in answers.items():
        yield from ((witness, seen) for seen in answer.sightings if seen.controller_id == member and seen.process)
