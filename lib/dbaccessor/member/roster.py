"""Tracks what this controller knows about all controllers: controller.conf, members.json, and their addresses."""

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
    """Passes the configuration and the addresses to `advertisement` whenever they change."""

    def __init__(self, conf_file: Path, known: KnownMembers, advertisement: Advertisement, dialer: Dialer) -> None:
        self.known = known
        self._reader = ConfReader(conf_file)
        self._advertisement = advertisement
        self._dialer = dialer
        self._conf: ControllerConf | None = None
        self._temporary_addresses: dict[str, str] = {}

    @property
    def conf(self) -> ControllerConf | None:
        """Return the last valid configuration, with the ids and addresses that this node has learned since."""
        return self._conf

    @property
    def listed(self) -> Mapping[str, str]:
        """Return the addresses in the file, by the members' real ids."""
        file_conf = self._reader.conf
        without_moves = msgspec.structs.replace(self.known.members, moved={})
        return {} if file_conf is None else member_list.corrected(file_conf, without_moves).db_bind_addresses

    @property
    def conf_problem(self) -> str | None:
        return self._reader.problem

    @property
    def addresses(self) -> Mapping[str, str]:
        """Return the newest known address of each controller, by id."""
        return self._dialer.book.addresses

    @property
    def unconfirmed_ids(self) -> set[str]:
        """Return the controllers that have only a temporary address."""
        return self._temporary_addresses.keys() - self.known.members.addresses.keys()

    def load(self) -> None:
        """Read members.json, and forget the configuration until the next `read_conf`."""
        self.known.load()
        self._temporary_addresses = {}
        self._reader = ConfReader(self._reader.path, floor=self.known.members.generation)
        self.update_addresses()

    def read_conf(self) -> bool:
        """Read controller.conf. Return True if it has changed and a valid configuration is in effect."""
        if not self._reader.read():
            return False
        if self._reader.problem is not None:
            log.error("%s", self._reader.problem)
        if self._reader.conf is None:
            return False
        conf = member_list.corrected(self._reader.conf, self.known.members)
        listed_addresses = self.listed
        log.info("configuration generation %d: %s", conf.generation, conf.db_bind_addresses)
        previous = self.known.members
        has_run = self._advertisement.identity is not None and previous.generation > 0
        awaits_new_members = has_run and conf.has_rule(Rule.AWAIT_NEW_MEMBERS)
        # A member added by a command is known to join this cluster, so this node can start without hearing from it.
        known_ids = {*previous.addresses, *(conf.changes.members if conf.changes is not None else ())}
        added_ids = [i for i in conf.others if awaits_new_members and i not in known_ids]
        addresses = {**previous.addresses, **conf.db_bind_addresses}
        moves = {i: move for i, move in previous.moved.items() if listed_addresses.get(i) == move.listed}
        self.known.save(
            generation=conf.generation, moved=moves, addresses=addresses, unheard=(*previous.unheard, *added_ids)
        )
        self.update_addresses()
        return True

    def update_addresses(self) -> None:
        members = self.known.members
        file_conf = self._reader.conf
        conf = None if file_conf is None else member_list.corrected(file_conf, members)
        if conf != self._conf:
            self._conf = conf
        node_addresses = {k.controller_id: k.address for k in members.known if k.address}
        addresses = {**self._temporary_addresses, **node_addresses, **members.addresses}
        self._advertisement.use_configuration(self.conf, addresses, (k.name for k in members.known))

    def add_temporary_address(self, controller_id: str, address: str) -> None:
        """Dial this controller at `address` until the members' rows are next read. The address is never saved."""
        self._temporary_addresses[controller_id] = address
        self.update_addresses()

    def clear_temporary_addresses(self) -> None:
        self._temporary_addresses = {}
        self.update_addresses()

    def remember_answers(self, answers: Mapping[str, Answer]) -> None:
        """Record which listed controllers have responded, and which belong to another cluster.

        Silence does not clear these marks. If it did, a machine that once ran alone would start while the real cluster
        was restarting.
        """
        if (conf := self.conf) is None:
            return
        previous_foreign = self.known.members.foreign
        foreign = tuple(
            i
            for i in conf.others
            if (self._advertisement.is_foreign(answers[i]) if i in answers else i in previous_foreign)
        )
        unheard = tuple(i for i in self.known.members.unheard if i not in answers)
        if (foreign, unheard) != (previous_foreign, self.known.members.unheard):
            self.known.save(foreign=foreign, unheard=unheard)

    def remember_move(self, controller_id: str, address: str) -> None:
        """Use `address` for this controller until it moves again or the file gives it another address."""
        members = self.known.members
        listed_address = self.listed.get(controller_id, address)
        moves = {i: move for i, move in members.moved.items() if i != controller_id}
        if address != listed_address:
            moves[controller_id] = Move(listed_address, address)
        self.known.save(moved=moves, addresses={**members.addresses, controller_id: address})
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

        Call this before the node is added: raft must be able to dial it, and from then on the outdated file must not
        count as proof that this node is the last one.
        """
        addresses = {**self.known.members.addresses, controller_id: address}
        self.known.save(recorded=generation, recorded_by=(controller_id,), addresses=addresses)
        self.update_addresses()
