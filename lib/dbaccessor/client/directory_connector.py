"""Connects a program to the cluster that a state directory belongs to, ignoring others at the same addresses."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.connectors import MemberRemoved
from dbaccessor.client.following_connector import FollowingConnector
from dbaccessor.client.own_member import OwnMember
from dbaccessor.epoch import Epoch
from dbaccessor.network import handshake, processes
from dbaccessor.network.dial import RefusedByPeer
from dbaccessor.network.handshake import Answer, Program
from dbaccessor.network.tls.tls_contexts import Keyring
from dbaccessor.problems.catalogue import Code
from dbaccessor.state.hint_socket import Question
from dbaccessor.state.identity import Identity, controller_of
from dbaccessor.state.reading import NewerFile, StateReader


class DirectoryConnector(FollowingConnector):
    """Accepts a leader only if its cluster has the directory's id, and has admitted the directory's member.

    The leader must be in the directory's epoch, or in a later one, which the directory's member is bound to join.

    The connector asks the directory's member first, and searches only if it gets no hint. A wrong hint only costs time,
    because each dial checks the certificate, cluster and epoch, and only the leader serves requests.
    """

    def __init__(
        self,
        directory: Path,
        addresses: Callable[[], Mapping[str, str]],
        port: int,
        cluster: str | None,
        keyring: Keyring | None,
    ) -> None:
        super().__init__(addresses, port, cluster, keyring)
        self._store = StateReader(directory)
        self._identity: Identity | None = None
        self._process = processes.current()
        self._own_member = OwnMember(directory)

    async def is_confirmed_by_member(self, question: Question, *, deadline: float) -> bool:
        if self._epoch is None:
            await self._ask_own()
        # Leave half of the time for the caller's own attempt.
        hint = await self._own_member.confirm(question, retry.left(deadline) / 2)
        return hint is not None and (hint.cluster_uuid, hint.epoch) == (self._uuid, self._epoch)

    def raise_if_final(self, error: Exception) -> None:
        super().raise_if_final(error)
        own = self._identity
        if own is None or own.state == "joining" or not isinstance(error, RefusedByPeer):
            return  # A new member may be waiting to be added under a removed member's id.
        if handshake.is_expelled(own.controller_id, error.answer):
            raise MemberRemoved(
                f"member {own.controller_id} was removed from the cluster, so programs can no longer connect through"
                f" {self._store.state_dir}: run this program on another member's machine or as a remote client, or add"
                " the member again with `dbaccessor add-member`"
            ) from error

    async def _ask_own(self) -> str:
        hint = await self._own_member.leader()
        if hint is None:
            return ""
        self._addresses_to_ask()  # This rereads the directory's identity and the listed addresses.
        answer = Answer(accepted=True, cluster_uuid=hint.cluster_uuid, epoch=hint.epoch, name=hint.leader, leading=True)
        if self._objection(answer) or not self._adopt_addresses(hint.addresses, hint.leader):
            return ""
        self._record_stall(hint.stall)
        return hint.leader

    def _addresses_to_ask(self) -> Iterable[str]:
        # Keep the last identity while there is none: a member that rejoins under a new Dqlite id stays in its cluster.
        with contextlib.suppress(OSError, NewerFile):
            self._identity = self._store.identity() or self._identity
        if self._identity is not None and self._process is not None:
            self.dialer.program = Program(self._identity.name, self._process)
        return super()._addresses_to_ask()

    def _no_leader(self, reason: str = "") -> errors.NotReady:
        tentative = None if self._identity is None else self._identity.tentative
        if not reason and tentative is not None and tentative.objection:
            reason = str(Code.RESTORE_WITHDRAWN(detail=tentative.objection))
        command = f"dbaccessor status {shlex.quote(str(self._store.state_dir))}"
        return errors.NotReady(f"{super()._no_leader(reason)}; see `{command}`")

    def _other_cluster(self, answer: Answer, epoch: Epoch) -> str | None:
        own, directory = self._identity, self._store.state_dir
        if own is not None and epoch.cluster_id != (own.superseded or own.epoch).cluster_id:
            return f"belongs to a different cluster than the data in {directory}"
        member_ids = {controller_of(member.name) for member in answer.members}
        if own is None or (own.state == "joining" and answer.leading and own.controller_id not in member_ids):
            return f"belongs to a cluster that the member in {directory} has not joined"
        local_epoch = own.superseded or own.epoch
        if epoch != local_epoch and epoch.number <= local_epoch.number:
            return f"is in epoch {epoch}, but the data in {directory} is from epoch {local_epoch}"
        return None
