"""Follows members to new addresses, and ensures that only one process acts as each member.

Each process has a random token, which it includes in every Hello and Answer. A process is *barred* if another has
replaced it, or if it connects while the member is responding elsewhere. A barred process gets no raft connections, and
stops its node when it finds out. Under the charm, Juju distributes the addresses, so this module only learns those of
units that have joined before controller.conf lists them.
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
from dbaccessor.member.policy import moves, remedies
from dbaccessor.member.policy.actions import Wait
from dbaccessor.member.proxy import listener
from dbaccessor.member.proxy.advertisement import Advertisement
from dbaccessor.member.proxy.peer_news import Call, PeerNews
from dbaccessor.member.proxy.proxy import Proxy
from dbaccessor.member.roster import Roster
from dbaccessor.modes import Rule
from dbaccessor.network.dial import AddressBook, Dialer, DialError
from dbaccessor.network.handshake import Answer, Sighting
from dbaccessor.problems.catalogue import Code
from dbaccessor.state.identity import controller_of
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 0.25


@dataclass(kw_only=True)
class AddressWatch:
    """Follows members that have moved, and bars duplicate processes. Use it on the worker's loop."""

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
        self._move_obstacles: dict[str, str] = {}
        self._barred_by = ""

    async def run(self) -> None:
        while True:
            await ticks.next_tick(_POLL_SECONDS)
            await self.poll()

    async def poll(self) -> None:
        """Bar duplicate processes, publish the sightings, and look for members that have moved."""
        calls = self.peer_news.recent_calls()
        if (conf := self._conf) is None:
            return
        answers = self._answers(conf)
        await self._bar_second_processes(answers, calls)
        self.advertisement.publish_sightings(
            Sighting(i, a, answers[i].process if i in answers else "") for i, a in conf.others.items()
        )
        self._correct_ids(conf, answers)
        await self._follow(calls)

    def adopt_stranger(self, controller_id: str, address: str) -> None:
        """Under the charm, use the address that an unknown node advertises, until its row has been read.

        Reading the row requires the leader, which may be that very node.
        """
        conf = self.roster.conf
        if conf is None or not conf.has_rule(Rule.CERTIFICATE_PERMITS_JOIN) or not self.proxy.facts.running:
            return
        if controller_id not in self.roster.addresses and controller_id not in conf.departed:
            self.roster.add_temporary_address(controller_id, address)
            self.peers.ask_now()

    def id_in_cluster(self) -> str | None:
        """Return the leader's id for this address, if it differs from ours and this member has not started to join."""
        ids = self._ids_at_local_address(lambda answer: answer.leading)
        return ids.pop() if len(ids) == 1 else None

    def check_own_id(self) -> Wait | None:
        """Return a Wait if the cluster knows this address by another id. Joining would add a node with the wrong id."""
        if (conf := self._conf) is None:
            return None
        has_leader = any(answer.leading for answer in self._answers(conf).values())
        if not (
            ids := self._ids_at_local_address(lambda answer: answer.leading if has_leader else bool(answer.leader))
        ):
            return None
        return Wait("id", Code.WRONG_ID(host=conf.local_address, real_id=min(ids), id=conf.controller_id))

    def _ids_at_local_address(self, is_relevant: Callable[[Answer], bool]) -> set[str]:
        conf = self._conf
        if conf is None or not conf.has_rule(Rule.TAKE_ID_FROM_LEADER):
            return set()
        if self.advertisement.identity or self.roster.known.members.held:
            return set()
        answers = self._answers(conf)
        is_listed = any(
            sighting.controller_id == conf.controller_id for a in answers.values() for sighting in a.sightings
        )
        if is_listed and conf.controller_id != conf.local_address:
            return set()  # The id is explicit. This member may now have another's address, or the leader an old list.
        ids = (_id_at_local_address(conf, answer) for answer in answers.values() if is_relevant(answer))
        return {i for i in ids if i is not None}

    def check_duplicate_process(self) -> Wait | None:
        """Return a Wait if this process must not run the node, because another process is or was this member."""
        if (conf := self._conf) is None:
            return None
        me = conf.controller_id
        process = self.dialer.process
        answers = self._answers(conf)
        self._barred_by = self._barred_by or next((i for i, answer in answers.items() if process in answer.barred), "")
        if self._barred_by:
            return Wait("duplicate", Code.DUPLICATE_ACCEPTED(conf, reporter=self._barred_by, id=me))
        if self.proxy.facts.running:
            return None
        for reporter, sighting in _sightings(answers, me):
            # A process that had this very address must have exited, because this one is listening on it.
            had_same_address = conf.listen is None and self.dialer.book.is_same(
                sighting.address, conf.local_address or ""
            )
            if sighting.process != process and not had_same_address:
                return Wait("duplicate", Code.DUPLICATE_PROCESS(conf, reporter=reporter, id=me, host=sighting.address))
        return None

    def waits(self) -> tuple[Wait, ...]:
        """Return a Wait for each member that is unreachable because of its address."""
        if (conf := self._conf) is None:
            return ()
        details = {**self.peers.address_problems(), **self._move_obstacles}
        waits = []
        # A stopped node reports a listen problem instead.
        error = listener.loopback_problem(conf, self.proxy.listening, conf.others.values())
        if error is not None and self.proxy.facts.running:
            waits.append(Wait("loopback", Code.LISTENING_ON_LOOPBACK(detail=error.cause, advice=error.problem.remedy)))
        for i in filter(details.__contains__, conf.others):
            code = Code.MEMBER_MOVED if i in self._move_obstacles else Code.MEMBER_ADDRESS
            waits.append(Wait(f"address of {i}", code(name=remedies.named(conf, [i]), detail=details[i])))
        return tuple(waits)

    @property
    def _conf(self) -> ControllerConf | None:
        conf = self.roster.conf
        return conf if conf is not None and conf.has_rule(Rule.FOLLOW_MOVED_MEMBERS) else None

    def _answers(self, conf: ControllerConf) -> dict[str, Answer]:
        listed_peers = conf.others
        return {i: answer for i, answer in self.peers.answers().items() if i in listed_peers and self._is_ours(answer)}

    def _is_ours(self, answer: Answer) -> bool:
        has_same_name = answer.cluster_uuid in ("", self.advertisement.cluster.name)
        is_barred = answer.process in self.dialer.barred
        return has_same_name and not is_barred and not self.advertisement.is_foreign(answer)

    async def _bar_second_processes(self, answers: Mapping[str, Answer], calls: Mapping[str, Call]) -> None:
        running_processes = {
            i: answer.process for i, answer in answers.items() if answer.running and self._is_in_own_epoch(answer)
        }
        # A process is a duplicate if the member responded after that process first connected, since both then existed
        # at the same time. Decide before any await, after which `peers` may have the timestamp of a newer response than
        # the one in `answers`.
        duplicates = [
            process
            for process, call in calls.items()
            if call.has_node
            and running_processes.get(call.controller_id, process) != process
            and call.controller_id not in self.peers.polled_before(call.first_at)
        ]
        for member in running_processes:
            await self._accept(answers[member])
        for process in duplicates:
            await self.advertisement.ban_process(process)

    def _is_in_own_epoch(self, answer: Answer) -> bool:
        """Return whether the process is in this node's epoch. Only such a process may cause another to be barred."""
        identity = self.advertisement.identity
        return bool(answer.process) and identity is not None and answer.epoch == identity.epoch

    async def _accept(self, answer: Answer) -> None:
        """Record the responding process as the member's current one, and bar its predecessor."""
        if self._is_in_own_epoch(answer):
            previous_process = self._processes.get(answer.controller_id, answer.process)
            self._processes[answer.controller_id] = answer.process
            if previous_process != answer.process:
                await self.advertisement.ban_process(previous_process)

    def _correct_ids(self, conf: ControllerConf, answers: Mapping[str, Answer]) -> None:
        """Adopt the real id of each member that is listed only by its address, and reports that address as its own."""
        node_ids = {known.controller_id for known in self.roster.known.members.known}
        node_ids |= {controller_of(member.name) for member in self.cluster_view().members}
        for guessed_id, answer in self.peers.occupants().items():
            real_id = answer.controller_id
            is_guess = conf.others.get(guessed_id) == guessed_id and guessed_id not in node_ids
            if not is_guess or real_id in ("", conf.controller_id, *conf.departed):
                continue
            is_rival = real_id in conf.others and not (
                self._is_ours(answer) and answers.get(real_id, answer).process == answer.process
            )
            if self.dialer.book.is_same(answer.address, guessed_id) and not is_rival:
                log.info("the member at %s is %s %s", guessed_id, conf.noun, real_id)
                self.roster.remember_alias(guessed_id, real_id)
                self.peers.ask_now()

    async def _follow(self, calls: Mapping[str, Call]) -> None:
        """Look for each silent member at the addresses from its own calls, from other members, and from the file."""
        if (conf := self._conf) is None:
            return
        now = time.monotonic()
        answers = self._answers(conf)
        candidates = []
        self._silent_since = {i: self._silent_since.get(i, now) for i in self.peers.silent() & conf.others.keys()}
        for member in self._silent_since:
            addresses = {call.address for call in calls.values() if call.controller_id == member}
            addresses |= {sighting.address for _, sighting in _sightings(answers, member)} | {
                self.roster.listed[member]
            }
            candidates += [(member, a) for a in addresses if not self.dialer.book.is_same(a, conf.others[member])]
        responses = await asyncio.gather(*(self._ask(*candidate) for candidate in candidates))
        moved_members = {
            member: (a, answer) for (member, a), answer in zip(candidates, responses, strict=True) if answer is not None
        }
        self._move_obstacles = {}
        if not moved_members or conf is not self.roster.conf:
            return
        evidence = self._collect_evidence(conf, moved_members)
        hold_seconds = self.dialer.timing.hold_seconds
        for member in moved_members.keys() & self.peers.silent():
            address, answer = moved_members[member]
            obstacle = moves.reason_not_to_follow(
                member, evidence, is_long_silent=now - self._silent_since[member] >= hold_seconds
            )
            if obstacle is None or answer.process == self._processes.get(member):
                log.info("%s %s has moved from %s to %s", conf.noun, member, conf.others[member], address)
                await self._accept(answer)
                self.roster.remember_move(member, address)
                self.peers.ask_now()
            else:
                self._move_obstacles[member] = f"it responds at the new address {address}, but {obstacle}"

    async def _ask(self, member: str, address: str) -> Answer | None:
        try:
            answer = await self.dialer.ask(address)
        except DialError:
            return None
        return answer if answer.controller_id == member and self._is_ours(answer) else None

    def _collect_evidence(
        self, conf: ControllerConf, moved_members: Mapping[str, tuple[str, Answer]]
    ) -> moves.Evidence:
        answers = self._answers(conf) | {member: answer for member, (_, answer) in moved_members.items()}
        voters = {known.controller_id for known in self.roster.known.members.known if known.role == "voter"}
        voters |= {controller_of(member.name) for member in self.cluster_view().members if member.role is Role.VOTER}
        return moves.Evidence(
            voters=voters - {conf.controller_id},
            witnesses={i for i, answer in answers.items() if answer.process},
            ended=self.peers.known_stopped(),
            reached_by={
                member: [
                    reporter for reporter, sighting in _sightings(answers, member) if sighting.process != answer.process
                ]
                for member, (_, answer) in moved_members.items()
            },
        )


def _id_at_local_address(conf: ControllerConf, answer: Answer) -> str | None:
    """Return the responding member's id for this member's address if it differs from ours, or else None."""
    me = conf.controller_id
    address = conf.local_address or ""
    book = AddressBook(conf.dqlite_port)
    node_ids = {controller_of(member.name) for member in answer.members}
    for sighting in answer.sightings:
        is_guess = sighting.controller_id == sighting.address and sighting.controller_id not in node_ids
        if book.is_same(sighting.address, address) and sighting.controller_id != me and not is_guess:
            return sighting.controller_id
    return None


def _sightings(answers: Mapping[str, Answer], member: str) -> Iterator[tuple[str, Sighting]]:
    """Yield each controller that is currently in contact with `member`, and its sighting of that member."""
    for reporter, answer in answers.items():
        yield from (
            (reporter, sighting)
            for sighting in answer.sightings
            if sighting.controller_id == member and sighting.process
        )
