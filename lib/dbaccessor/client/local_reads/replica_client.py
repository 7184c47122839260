"""Determines whether the replica is current, by asking the leader, other voters and the local applier.

The leader reports its commit index, and a majority of the voters must confirm that there is no newer leader. The leader
and the local member count towards that majority. The additional confirming voters are called *witnesses*. If the
replica is behind the leader's index, the applier is asked to advance it.
"""

from __future__ import annotations

import contextlib
import functools
import math
import os
import socket
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from dbaccessor.client.local_reads import freshness, proof, shared_state
from dbaccessor.client.local_reads.shared_state import Offer, SharedState
from dbaccessor.client.sync import dialing
from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.client.sync.stream import Disconnected, Stream
from dbaccessor.dqlite.raft import read_index
from dbaccessor.dqlite.raft.read_index import ReadIndex
from dbaccessor.network import raft_terms
from dbaccessor.network.dial import Dialer, DialError
from dbaccessor.state import unix_sockets
from dbaccessor.support import decoding, interruptions

_OFFER_SECONDS: Final = 3.0
# If the applier takes longer to respond, it is applying a large transaction, and the leader can run the query sooner.
APPLIER_SECONDS: Final = 0.2
# This timeout is long, because giving up means new connections, which would only add to a busy leader's work.
_LEADER_SECONDS: Final = 3.0
# While the leader is silent, the local term is checked at this interval. A new term ends the wait early.
_TERM_CHECK_SECONDS: Final = 0.1
_WITHDRAWN: Final = "the replica has been withdrawn"

# The cache saves time, because the leader sends the same bytes until its next commit.
_decode_read_index = functools.lru_cache(4)(ReadIndex.decode)


class ReplicaClient:
    """A process's connections to the applier, to the leader and to the witnesses. Thread-safe.

    A client serves one applier Offer and one leader. After any error it closes permanently, because a late response
    must not be mistaken for the response to a later request. `folder` contains the replica's files.
    """

    def __init__(self, state_dir: Path, dialer: Dialer) -> None:
        """Connect to the applier, and receive its Offer. Call `dial` next. Raises OSError."""
        self.is_closed = False
        self._dialer = dialer
        self._caller = dialer.caller  # The cluster and epoch in which the connections were opened.
        self._lock = threading.RLock()  # A signal handler may run a query while its own thread holds the lock.
        self._is_exchanging = False
        self._leader: Stream
        self._leader_name = ""
        self._witnesses: dict[str, Stream] = {}
        self._applier_owes_answer = False
        self._fresh_at = -math.inf  # The replica has everything that was committed before this moment.
        replica_dir = state_dir / shared_state.FOLDER
        with contextlib.ExitStack() as sockets:
            self._applier_socket = sockets.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET))
            unix_sockets.connect(self._applier_socket, replica_dir, shared_state.SOCKET, _OFFER_SECONDS)
            self._offer, self._shared = _receive_offer(self._applier_socket)
            self._applier = Stream(self._applier_socket)
            self._sockets = sockets.pop_all()
        self.folder = replica_dir / self._offer.folder

    def dial(self, leader: str) -> None:
        """Connect to the leader, and to as many witnesses as a majority needs. Call this once. Raises OSError."""
        offer = self._offer
        self._caller = self._dialer.caller
        if (self._caller.cluster_uuid, self._caller.epoch) != (offer.cluster_uuid, offer.epoch):
            raise DialError(f"the replica is from epoch {offer.epoch}, but the leader is in epoch {self._caller.epoch}")
        self._leader = self._adopt(dialing.open_socket(self._dialer, self._caller, leader, "read-index"))
        self._leader_name = leader
        if self._has_majority():
            return
        # The first voters to respond become the witnesses, so one that is paused or unreachable causes no delay.
        candidates = offer.voters - {leader, offer.name}
        with contextlib.closing(dialing.open_concurrently(self._dialer, self._caller, candidates, "terms")) as dials:
            for name, connected_socket in dials:
                self._witnesses[name] = self._adopt(connected_socket)
                if self._has_majority():
                    return
        raise DialError("cannot reach a majority of the voters, or there are fewer than three")

    def close(self) -> None:
        with self._lock:
            self._close_sockets()

    def is_offered(self) -> bool:
        """Return whether the applier still keeps this replica up to date."""
        return self._exchange(self._is_applier_connected)

    def is_member_silent(self) -> bool:
        """Return whether a request to the applier has timed out and is still unanswered, so it is busy or frozen."""
        return self._applier_owes_answer and self.is_offered() and self._applier_owes_answer

    def knows_term(self, term: int) -> bool:
        """Return whether this is the newest term that the local member has published. This is a hint, not a proof."""
        return self._shared.newest_term == term

    def is_fresh(self, moment: float) -> bool:
        """Return whether the replica has everything that was committed before `moment`.

        This asks the leader, unless an earlier request was sent after that moment.
        """
        if self._fresh_at <= moment:
            # The condition is checked again under the lock, so that all threads that have waited share one request.
            self._exchange(lambda: self._fresh_at > moment or self._prove_freshness())
        caller = self._dialer.caller
        if caller is not self._caller:
            if caller != self._caller:  # The process has learned of another epoch or cluster.
                return False
            self._caller = caller  # The next query then needs only the quick comparison with `is`.
        return self._fresh_at > moment

    def ask_witnesses(self, newest_terms: dict[str, int]) -> None:
        """Add the newest term that each witness knows. If one does not answer, this client closes."""

        def ask() -> bool:
            self._send_to_witnesses()
            newest_terms.update(self._receive_from_witnesses())
            return True

        if self._witnesses:
            self._exchange(ask)

    def has_leaders_state(
        self,
        leader: SyncConnection,
        term: int,
        index: int,
        witness_terms: dict[str, int],
        wait_seconds: float | None = None,
    ) -> bool:
        """Return whether the replica has reached `index`, and a majority confirms the node that leads in `term`.

        The leader must have committed `index`, and no later membership change. The confirmation is valid for any time
        before `ask_witnesses` collected `witness_terms` and before the leader was asked.
        """

        def ask() -> bool:
            newest_terms = {leader.name: term, **witness_terms, self._offer.name: self._read_local_term()}
            if leader.caller_identity != self._caller or not proof.is_confirmed(term, newest_terms, self._offer.voters):
                raise Disconnected("this client cannot confirm that leader")
            if 0 < self._shared.position < index:
                self._ask_applier(shared_state.ADVANCE.pack(shared_state.ADVANCE_MARK, term, index), wait_seconds)
            return self._shared.position >= index

        return self._exchange(ask)

    def has_intact_files(self, database: str) -> bool:
        """Return whether the applier confirms that no other program has deleted, replaced or changed these files."""
        return self._exchange(lambda: self._ask_applier(shared_state.CHECK_MARK + database.encode()))

    def _exchange(self, ask: Callable[[], bool]) -> bool:
        """Call `ask` with exclusive use of the connections, and return its result. Return False if they are unusable.

        The wait for the lock needs no deadline, because every wait in `ask` has one.
        """
        with self._lock:
            if self._is_exchanging:  # An exception has interrupted an earlier request, whose answer may still arrive.
                self.is_closed = True
            if self.is_closed:
                return False
            self._is_exchanging = True
            try:
                answer = ask()
            except Disconnected:
                self._close_sockets()
                return False
            self._is_exchanging = False
            return answer

    def _prove_freshness(self) -> bool:
        """Return whether the replica has everything that is committed now, and update `_fresh_at` if it has.

        Raises Disconnected if this client must not be used any more.
        """
        began_at = freshness.now()
        answer = self._ask_leader_and_witnesses(deadline=began_at + _LEADER_SECONDS)
        position = self._shared.position
        is_behind = 0 < position < answer.needed  # The position of a withdrawn replica is 0.
        if is_behind and answer.needed <= answer.commit:
            self._ask_applier(shared_state.ADVANCE.pack(shared_state.ADVANCE_MARK, answer.term, answer.needed))
            position = self._shared.position
        if position < answer.needed:
            return False
        self._fresh_at = began_at
        return True

    def _ask_leader_and_witnesses(self, deadline: float) -> ReadIndex:
        """Return the leader's answer if a majority confirms that it still leads. Raises Disconnected otherwise."""
        self._leader.send_at_once(raft_terms.QUESTION)
        self._send_to_witnesses()
        local_term = self._read_local_term()
        answer = self._receive_read_index(deadline, local_term)
        newest_terms = {self._leader_name: answer.term, self._offer.name: local_term, **self._receive_from_witnesses()}
        # A member answers with the term 0 if it knows that it no longer leads.
        if answer.term == 0 or not proof.is_confirmed(answer.term, newest_terms, self._offer.voters):
            raise Disconnected("there is a newer leader")
        return answer

    def _read_local_term(self) -> int:
        """Return the newest term that this machine's member knows. Raises Disconnected."""
        # The order of these two checks matters. A term in shared memory is current only if the member's process was
        # still running after it was read, because the member's next process would not update that memory.
        local_term = self._shared.newest_term
        if local_term < 0 or not self._is_applier_connected():
            raise Disconnected(_WITHDRAWN)
        return local_term

    def _send_to_witnesses(self) -> None:
        for witness in self._witnesses.values():
            witness.send_at_once(raft_terms.QUESTION)

    def _receive_from_witnesses(self) -> dict[str, int]:
        newest_terms = {}
        for name, witness in self._witnesses.items():
            report = witness.receive_exactly(raft_terms.ANSWER.size, self._dialer.timing.ask_seconds)
            newest_terms[name] = raft_terms.ANSWER.unpack(report)[0]
        return newest_terms

    def _receive_read_index(self, deadline: float, local_term: int) -> ReadIndex:
        data = b""
        while len(data) < read_index.ANSWER.size:
            received = self._leader.receive(read_index.ANSWER.size - len(data), _TERM_CHECK_SECONDS)
            if not received and (freshness.now() >= deadline or self._shared.newest_term != local_term):
                raise Disconnected("the leader is not responding")
            data += received
        return _decode_read_index(data)

    def _is_applier_connected(self) -> bool:
        """Return whether the applier's end of the socket is still open. This also discards a late answer.

        The applier only sends responses, so a read from an open socket would block. This method reads instead of
        calling `select`, because gevent replaces `select` with a function that waits.
        """
        try:
            while os.read(self._applier_socket.fileno(), 1) and self._applier_owes_answer:
                self._applier_owes_answer = False
        except OSError as error:
            interruptions.reraise_if_from_signal(error)
            return isinstance(error, BlockingIOError)
        return False

    def _ask_applier(self, request: bytes, wait_seconds: float | None = None) -> bool:
        """Return whether the applier responds with YES in time. Sends nothing while a response is pending."""
        if self._applier_owes_answer:
            return False
        self._applier.send_at_once(request)
        answer = self._applier.receive(1, wait_seconds or APPLIER_SECONDS)
        if not answer:
            self._applier_owes_answer = True
        return answer == shared_state.YES

    def _has_majority(self) -> bool:
        members = (self._leader_name, self._offer.name, *self._witnesses)
        return proof.can_confirm(members, self._offer.voters)

    def _adopt(self, connected_socket: socket.socket) -> Stream:
        return Stream(self._sockets.enter_context(connected_socket))

    def _close_sockets(self) -> None:
        self.is_closed = True
        self._sockets.close()


def _receive_offer(applier: socket.socket) -> tuple[Offer, SharedState]:
    message, descriptors, _, _ = socket.recv_fds(applier, shared_state.MAX_MESSAGE_BYTES, maxfds=1)
    try:
        return decoding.from_json(message, Offer), SharedState(descriptors[0])
    except (msgspec.DecodeError, IndexError):  # The applier has closed the socket instead of sending its offer.
        raise ConnectionAbortedError(_WITHDRAWN) from None
    finally:
        for descriptor in descriptors:
            os.close(descriptor)
