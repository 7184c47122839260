"""Confirms reads beside the read, over blocking sockets. `dbaccessor.database.confirm` has the rules."""

from __future__ import annotations

import contextlib
import random
import socket
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass

from dbaccessor.blocking import dialing
from dbaccessor.blocking.link import Link
from dbaccessor.database import confirm
from dbaccessor.network import raftterms
from dbaccessor.network.dial import Dialer, DialError
from dbaccessor.network.raftterms import TermReport

_DIAL_PAUSE_SECONDS = 0.1
_PAUSE_AFTER_FAILURE_SECONDS = 1.0


@dataclass(frozen=True, eq=False)
class _Voter:
    name: str
    dialled_as: object
    stream: socket.socket


class Poll:
    """The questions for one read. `term` is one in which the leader was known to have led before the read began."""

    def __init__(self, voters: Sequence[_Voter], term: int, give_back: list[_Voter]) -> None:
        self._voters = list(voters)
        self._term = term
        self._give_back = give_back
        self._asked = False

    def ask(self) -> None:
        self._asked = True
        for voter in self._voters:
            with contextlib.suppress(OSError):  # `confirmed_by` notices it.
                voter.stream.send(raftterms.QUESTION)

    def confirmed_by(self) -> set[str]:
        """Return the voters that have seen no later term. Call this exactly once, even if `ask` was not called."""
        confirmed = set()
        for voter in self._voters:
            try:
                if self._asked:
                    report = TermReport(
                        *raftterms.ANSWER.unpack(dialing.read_exactly(voter.stream, raftterms.ANSWER.size))
                    )
                    if report.newest <= self._term:
                        confirmed.add(voter.name)
            except (OSError, EOFError):
                voter.stream.close()  # Its late answer must never count for another read.
            else:
                self._give_back.append(voter)
        return confirmed


class Voters:
    """Keeps connections to voters for all threads. A read never waits for a new one: it is confirmed afterwards."""

    def __init__(self, dialer: Dialer) -> None:
        self._dialer = dialer
        self._idle: list[_Voter] = []
        self._lock = threading.Lock()
        self._dial_from = 0.0
        self._closed = False

    def poll(self, link: Link, known: confirm.Known) -> Poll:
        """Return a Poll for a read on `link`. It asks no voter if nothing is known about the link's leader."""
        identity, leader, term, voters = known
        applies = term and (identity, leader) == (link.dialled_as, link.name)
        needed = confirm.voters_needed(voters, leader) if applies else 0
        taken: dict[str, _Voter] = {}
        with self._lock:
            for voter in self._idle[::-1]:
                if len(taken) == needed:
                    break
                if voter.name not in taken:
                    self._idle.remove(voter)
                    if voter.name != leader and voter.name in voters and voter.dialled_as == link.dialled_as:
                        taken[voter.name] = voter
                    else:
                        voter.stream.close()
            if len(taken) < needed and time.monotonic() >= self._dial_from:
                self._dial_from = float("inf")
                name = random.choice(sorted(voters - {leader} - taken.keys()))
                threading.Thread(target=self._dial, args=(name,), name="dbaccessor-dial", daemon=True).start()
        return Poll(list(taken.values()), term, self._idle)

    def close(self) -> None:
        """Close the idle connections, and one that is still being dialled."""
        with self._lock:
            self._closed = True
            while self._idle:
                self._idle.pop().stream.close()

    def _dial(self, name: str) -> None:
        caller, pause = self._dialer.caller, _PAUSE_AFTER_FAILURE_SECONDS
        with contextlib.suppress(DialError):
            stream = dialing.open_socket(self._dialer, caller, name, "terms")
            stream.settimeout(confirm.BESIDE_SECONDS)
            self._idle.append(_Voter(name, caller, stream))
            pause = _DIAL_PAUSE_SECONDS
            if self._closed:
                self.close()
        self._dial_from = time.monotonic() + pause
