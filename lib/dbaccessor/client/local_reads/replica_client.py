"""A program's hold on one Offer of the copy, with its connections to the leader and to the voters that confirm it."""

from __future__ import annotations

import contextlib
import functools
import math
import os
import random
import socket
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from dbaccessor.client.local_reads import freshness, proof, shared_state
from dbaccessor.client.local_reads.shared_state import Offer, SharedState
from dbaccessor.client.sync import dialing
from dbaccessor.client.sync.stream import Disconnected, Stream
from dbaccessor.dqlite.raft import read_index
from dbaccessor.dqlite.raft.read_index import ReadIndex
from dbaccessor.network import raft_terms
from dbaccessor.network.dial import Dialer, DialError
from dbaccessor.state import unix_sockets
from dbaccessor.support import decoding, interruptions

# A applier that takes longer is adding a large transaction. The leader then answers sooner.
_APPLIER_SECONDS: Final = 0.2
# A busy leader gets this long, because new connections would only add to its work. A new term ends the wait early.
_LEADER_SECONDS: Final = 3.0
_LOOK_SECONDS: Final = 0.1
# Between two commits, all answers are the same.
_decode = functools.lru_cache(4)(ReadIndex.decode)


class ReplicaClient:
    """A process's connections to the applier, the leader and voters, which tell whether the copy is fresh.

    Thread-safe. After any error, it is closed for good, because a late answer must never count for another read.
    """

    def __init__(self, state_dir: Path, dialer: Dialer) -> None:
        """Take the applier's Offer. Raises OSError."""
        self.is_closed = False
        self._dialer = dialer
        self._caller = dialer.caller
        self._lock = threading.RLock()  # A signal handler may read while its thread holds it.
        self._is_asking = False
        self._leader: Stream
        self._leader_name = ""
        self._applier_is_late = False
        self._witnesses: dict[str, Stream] = {}
        self._fresh_at = -math.inf  # The copy has all that was committed before this moment.
        with contextlib.ExitStack() as opened:
            self._applier = opened.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET))
            unix_sockets.connect(self._applier, state_dir / shared_state.FOLDER, shared_state.SOCKET, _LEADER_SECONDS)
            self._offer, self._shared = _receive_offer(self._applier)
            self._applier_stream = Stream(self._applier)
            self._opened = opened.pop_all()
        self.folder = state_dir / shared_state.FOLDER / self._offer.folder

    def dial(self, leader: str) -> None:
        """Connect to the leader, and to enough voters. Call this once. Raises OSError."""
        offer = self._offer
        self._caller = self._dialer.caller
        if (self._caller.cluster_uuid, self._caller.epoch) != (offer.cluster_uuid, offer.epoch):
            raise DialError(f"the copy is of epoch {offer.epoch}, and the leader is in epoch {self._caller.epoch}")
        self._leader = self._open(leader, is_leader=True)
        self._leader_name = leader
        others = sorted(offer.voters - {leader, offer.name})
        for name in random.sample(others, len(others)):
            if self._has_majority():
                return
            with contextlib.suppress(DialError):
                self._witnesses[name] = self._open(name, is_leader=False)
        if not self._has_majority():
            raise DialError("no majority of at least three voters can be reached")

    def close(self) -> None:
        with self._lock:
            self._close()

    def is_offered(self) -> bool:
        """Return whether the applier still feeds this copy."""
        return self._converse(self._applier_runs)

    def is_fresh(self, since: float) -> bool:
        """Return whether the copy has all that was committed before the moment `since`. Asks if necessary."""
        if self._fresh_at <= since:
            # The threads that have waited for the lock share the next request.
            self._converse(lambda: self._fresh_at > since or self._prove())
        if (caller := self._dialer.caller) is not self._caller:
            if caller != self._caller:
                return False
            self._caller = caller  # The next comparison is quicker.
        return self._fresh_at > since

    def has_files(self, database: str) -> bool:
        """Return whether the names of this database's files have led to the applier's until now."""
        return self._converse(lambda: self._ask_applier(shared_state.CHECK_MARK + database.encode()))

    def _converse(self, ask: Callable[[], bool]) -> bool:
        """Return what `ask` returns, or False if the connections cannot be used. Each of its waits has a deadline."""
        with self._lock:
            if self._is_asking:  # A request was interrupted, and its answer may still arrive.
                self.is_closed = True
            if self.is_closed:
                return False
            self._is_asking = True
            try:
                answer = ask()
            except Disconnected:
                self._close()
                return False
            self._is_asking = False
            return answer

    def _prove(self) -> bool:
        began = freshness.now()
        offer = self._offer
        self._leader.send_at_once(raft_terms.QUESTION)
        for witness in self._witnesses.values():
            witness.send_at_once(raft_terms.QUESTION)
        local_term = self._shared.newest_term
        # The term counts only if the member's process still ran afterwards: another process would not update it.
        if local_term < 0 or not self._applier_runs():
            raise Disconnected("the copy is withdrawn")
        answer = self._receive_answer(began + _LEADER_SECONDS, local_term)
        terms = {self._leader_name: answer.term, offer.name: local_term}
        for name, witness in self._witnesses.items():
            report = witness.receive_exactly(raft_terms.ANSWER.size, self._dialer.timing.ask_seconds)
            terms[name] = raft_terms.ANSWER.unpack(report)[0]
        if not answer.term or not proof.is_confirmed(answer.term, terms, offer.voters):
            raise Disconnected("there is a newer leader")
        position = self._shared.position
        if 0 < position < answer.needed <= proof.applied(answer, offer.voters, position):
            self._ask_applier(shared_state.ADVANCE.pack(shared_state.ADVANCE_MARK, answer.term, answer.needed))
            position = self._shared.position
        if position >= answer.needed:
            self._fresh_at = began
        return position >= answer.needed

    def _receive_answer(self, deadline: float, local_term: int) -> ReadIndex:
        data = b""
        while len(data) < read_index.ANSWER.size:
            more = self._leader.receive(read_index.ANSWER.size - len(data), _LOOK_SECONDS)
            if not more and (freshness.now() >= deadline or self._shared.newest_term != local_term):
                raise Disconnected("the leader does not answer")
            data += more
        return _decode(data)

    def _applier_runs(self) -> bool:
        """The applier sends nothing unasked. This does without `select`, which gevent replaces by one that waits."""
        try:
            while os.read(self._applier.fileno(), 1) and self._applier_is_late:
                self._applier_is_late = False
        except OSError as error:
            interruptions.pass_on(error)
            return isinstance(error, BlockingIOError)
        return False

    def _ask_applier(self, request: bytes) -> bool:
        """Return False while the applier is busy. `_applier_runs` drops its late answer."""
        if not self._applier_is_late:
            self._applier_stream.send_at_once(request)
            if answer := self._applier_stream.receive(1, _APPLIER_SECONDS):
                return answer == shared_state.YES
            self._applier_is_late = True
        return False

    def _has_majority(self) -> bool:
        asked = (self._leader_name, self._offer.name, *self._witnesses)
        return proof.is_confirmed(0, dict.fromkeys(asked, 0), self._offer.voters)

    def _open(self, name: str, *, is_leader: bool) -> Stream:
        stream = dialing.open_socket(self._dialer, self._caller, name, "read-index" if is_leader else "terms")
        return Stream(self._opened.enter_context(stream))

    def _close(self) -> None:
        self.is_closed = True
        self._opened.close()


def _receive_offer(applier: socket.socket) -> tuple[Offer, SharedState]:
    message, descriptors, _, _ = socket.recv_fds(applier, shared_state.MAX_MESSAGE_BYTES, 1)
    try:
        return decoding.from_json(message, Offer), SharedState(descriptors[0])
    except (msgspec.DecodeError, IndexError):
        raise ConnectionAbortedError("the copy is withdrawn") from None
    finally:
        for descriptor in descriptors:
            os.close(descriptor)
