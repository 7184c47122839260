"""Keeps what this controller knows about all controllers: controller.conf, members.json, and their addresses."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from pathlib import Path

import msgspec

from dbaccessor.conf import ConfReader, ControllerConf
from dbaccessor.member.known_members import KnownMembers
from dbaccessor.member.proxy.advertisement import Advertisement
from dbaccessor.modes import Rule
from dbaccessor.network.dial import Dialer
from dbaccessor.network.handshake import Answer
from dbaccessor.state import member_list
from dbaccessor.state.identity import Move

log = logging.getLogger(__name__)


class Roster:
    """Gives `advertisement` the configuration and the addresses whenever they change."""

    def __init__(self, conf_file: Path, known: KnownMembers, advertisement: Advertisement, dialer: Dialer) -> None:
        self.known = known
        self._reader = ConfReader(conf_file)
        self._advertisement = advertisement
        self._dialer = dialer
        self._conf: ControllerConf | None = None

    @property
    def conf(self) -> ControllerConf | None:
        """Return the last good configuration, with the ids and addresses that this node has learned since."""
        return self._conf

    @property
    def listed(self) -> Mapping[str, str]:
        """Return the addresses in the file, by the members' real ids."""
        written = self._reader.conf
        unmoved = msgspec.structs.replace(self.known.members, moved={})
        return {} if written is None else member_list.corrected(written, unmoved).db_bind_addresses

    @property
    def conf_problem(self) -> str | None:
        return self._reader.problem

    @property
    def addresses(self) -> Mapping[str, str]:
        """Return the newest known address of each controller, by id."""
        return self._dialer.book.addresses

    def load(self) -> None:
        """Read members.json, and forget the configuration until the next `read_conf`."""
        self.known.load()
        self._reader = ConfReader(self._reader.path, floor=self.known.members.generation)
        self.update_addresses()

    def read_conf(self) -> bool:
        """Read controller.conf. Return whether it has changed, and a good configuration is in force."""
        if not self._reader.read():
            return False
        if self._reader.problem is not None:
            log.error("%s", self._reader.problem)
        if self._reader.conf is None:
            return False
        conf = member_list.corrected(self._reader.conf, self.known.members)
        listed = self.listed
        log.info("configuration generation %d: %s", conf.generation, conf.db_bind_addresses)
        before = self.known.members
        has_run = self._advertisement.identity is not None and before.generation > 0
        must_hear = has_run and conf.has_rule(Rule.AWAIT_NEW_MEMBERS)
        # A command adds a member to this very cluster, so this node need not hear from it before it starts.
        known = {*before.addresses, *(conf.changes.members if conf.changes is not None else ())}
        added = [i for i in conf.others if must_hear and i not in known]
        addresses = {**before.addresses, **conf.db_bind_addresses}
        moved = {i: move for i, move in before.moved.items() if listed.get(i) == move.listed}
        self.known.save(generation=conf.generation, moved=moved, addresses=addresses, unheard=(*before.unheard, *added))
        self.update_addresses()
        return True

    def update_addresses(self) -> None:
        members = self.known.members
        written = self._reader.conf
        corrected = None if written is None else member_list.corrected(written, members)
        if corrected != self._conf:
            self._conf = corrected
        earlier = {k.controller_id: k.address for k in members.known if k.address}
        self._advertisement.use_configuration(
            self.conf, {**earlier, **members.addresses}, (k.name for k in members.known)
        )

    def remember_answers(self, answers: Mapping[str, Answer]) -> None:
        """Record which listed controllers have answered, and which are of another cluster. Silence changes nothing.

        Otherwise a machine that once ran alone would start while the real cluster restarts.
        """
        if (conf := self.conf) is None:
            return
        marked = self.known.members.foreign
        foreign = tuple(
            i for i in conf.others if (self._advertisement.is_foreign(answers[i]) if i in answers else i in marked)
        )
        unheard = tuple(i for i in self.known.members.unheard if i not in answers)
        if (foreign, unheard) != (marked, self.known.members.unheard):
            self.known.save(foreign=foreign, unheard=unheard)

    def remember_move(self, controller_id: str, address: str) -> None:
        """Reach this controller at `address`, until it moves again or the file gives it another address."""
        members = self.known.members
        listed = self.listed.get(controller_id, address)
        moved = {i: move for i, move in members.moved.items() if i != controller_id}
        if address != listed:
            moved[controller_id] = Move(listed, address)
        self.known.save(moved=moved, addresses={**members.addresses, controller_id: address})
        self.update_addresses()

    def remember_alias(self, address: str, controller_id: str) -> None:
        """Remember the real id of the member that the file lists with `address` as its id."""
        members = self.known.members
        self.known.save(
            aliases={**members.aliases, address: controller_id},
            addresses={i: a for i, a in members.addresses.items() if i != address} | {controller_id: address},
            unheard=tuple(controller_id if i == address else i for i in members.unheard),
        )
        self.update_addresses()

    def remember_unlisted(self, controller_id: str, address: str, generation: int) -> None:
        """Remember a controller that joins at this generation, although controller.conf does not list it.

        Call this before the node is added. Raft must be able to dial it. And from then on, the outdated file must not
        count as proof that this node is the last one.
        """
        addresses = {**self.known.members.addresses, controller_id: address}
        self.known.save(recorded=generation, recorded_by=(controller_id,), addresses=addresses)
        self.update_addresses()
