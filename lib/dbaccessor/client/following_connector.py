"""Connects a program to members whose ids it was not given, or whose addresses have changed since."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from dbaccessor import errors
from dbaccessor.client.connectors import OutsideConnector
from dbaccessor.network.dial import AddressBook, Conversation
from dbaccessor.network.handshake import Answer
from dbaccessor.network.raft_terms import LocalTerms, RemoteTerms
from dbaccessor.network.tls.tls_contexts import Keyring
from dbaccessor.state.identity import controller_of
from dbaccessor.status import without_node_ids

# While a voter cannot be reached, ask the other members for its address this often.
_REFRESH_SECONDS: Final = 1.0


class FollowingConnector(OutsideConnector):
    """Dials a member at the address where it last responded, where it is listed, or where another member reaches it.

    A wrong address costs only time: each dial checks the certificate, the cluster and the node's name.
    """

    def __init__(
        self, addresses: Callable[[], Mapping[str, str]], port: int, cluster: str | None, keyring: Keyring | None
    ) -> None:
        super().__init__(addresses, port, cluster, keyring)
        self._configured: Mapping[str, str] = {}
        self._verified: dict[str, str] = {}
        self._reported: dict[str, str] = {}
        self._listed: set[str] = set()  # The addresses in the latest answer that has any.
        self._failed_at: dict[tuple[str, str], float] = {}
        self._refreshed_at = -math.inf

    async def to_terms(self, name: str, *, deadline: float) -> LocalTerms | RemoteTerms:
        member = controller_of(name)
        address = self._dialer.book.addresses.get(member, "")
        try:
            return await super().to_terms(name, deadline=deadline)
        except (OSError, errors.NotReady):
            self._failed_at[member, address] = time.monotonic()
            self._choose_addresses()
            if time.monotonic() - self._refreshed_at >= _REFRESH_SECONDS:
                self._refreshed_at = time.monotonic()
                await self.leader_name(deadline=deadline)
            raise

    def _no_leader(self, reason: str = "") -> errors.NotReady:
        return errors.NotReady(without_node_ids(str(super()._no_leader(reason)), "member"))

    def _addresses_to_ask(self) -> Iterable[str]:
        self._configured = dict(self._addresses())
        self._choose_addresses()
        return {*self._configured.values(), *self._dialer.book.addresses.values()}

    def _record(self, conversation: Conversation, answer: Answer | None) -> None:
        address, now = conversation.address, time.monotonic()
        self._failed_at |= {(i, a): now for i, a in self._dialer.book.addresses.items() if a == address}
        if answer is None:
            if conversation.has_alternative:
                conversation.look_elsewhere()
        else:
            member = answer.controller_id
            self._failed_at.pop((member, address), None)
            self._verified = {i: a for i, a in self._verified.items() if a != address} | {member: address}
            reported = {sighting.controller_id: sighting.address for sighting in answer.sightings if sighting.process}
            self._failed_at |= {(i, a): now for i, a in self._reported.items() if reported.get(i, a) != a}
            self._reported |= reported
            if answer.sightings:
                self._listed = {address, answer.address, *(sighting.address for sighting in answer.sightings)}
        self._choose_addresses()

    def _adopt_addresses(self, reported: Mapping[str, str], leader: str) -> bool:
        """Record the addresses that another member uses. Return whether this program would dial the same ones.

        If not, only a search shows which addresses work from here.
        """
        self._reported |= reported
        self._choose_addresses()
        book = self._dialer.book
        if not all(book.is_same(book.addresses[member], address) for member, address in reported.items()):
            return False
        leader_address = reported.get(controller_of(leader), "")
        return any(
            book.is_same(leader_address, other) for other in (*self._configured.values(), *self._verified.values())
        )

    def _is_outdated(self, address: str) -> bool:
        is_same = self._dialer.book.is_same
        return bool(self._listed) and not any(is_same(address, listed) for listed in self._listed)

    def _choose_addresses(self) -> None:
        """Give the dialer one address per member: the first that has not failed, or else the one that failed first."""
        configured = {i: a for i, a in self._configured.items() if i != a or a not in self._verified.values()}
        sources = self._verified, configured, self._reported
        candidates = [pair for source in sources for pair in source.items()]
        self._failed_at = {pair: self._failed_at[pair] for pair in candidates if pair in self._failed_at}
        best_first = sorted(candidates, key=lambda pair: self._failed_at.get(pair, -math.inf))
        self._dialer.book = AddressBook(self._dialer.book.port, dict(reversed(best_first)))
