"""Records the worker's state, what it is waiting for, and its last handover of leadership, for the status document."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

import msgspec

from dbaccessor.conf import ControllerConf
from dbaccessor.member.policy import actions
from dbaccessor.member.proxy.listener import CannotListen
from dbaccessor.network.tls.cert_files import BadCredentials
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.status import Handover, Status, Wait
from dbaccessor.support import decoding, files

log = logging.getLogger(__name__)

# A file in the state directory. A process exits right after a handover, so its successor reports the result.
LAST_HANDOVER = "last-handover.json"
_ROOT_CAUSE_TOPICS = ("listen", "certificate", "disk")


@dataclass
class Departure:
    """Whether the node is leaving its cluster, or stopping. `Commands` sets these, and the worker then pauses."""

    leaving: bool = False
    stopping: bool = False


class StatusRecord:
    """The worker's state, what it waits for, how often the leader has changed, and the last handover."""

    def __init__(self, state_dir: Path) -> None:
        self.state = "starting"
        self._reason = "just started"
        self._since = time.time()
        self._waits: dict[str, Wait] = {}
        self._leader = ""
        self._leader_changes = 0
        self._not_serving_since: float | None = time.monotonic()
        self._ready_seconds: float | None = None
        self._handover_file = state_dir / LAST_HANDOVER
        self._handover = self._load_handover()

    def set_state(self, state: str, reason: str) -> None:
        if state != self.state:
            log.info("state %s: %s", state, reason)
            self._since = time.time()
        self.state = state
        self._reason = reason
        if state != "serving":
            self._not_serving_since = self._not_serving_since or time.monotonic()
        elif self._not_serving_since is not None:
            self._ready_seconds = time.monotonic() - self._not_serving_since
            self._not_serving_since = None

    def record_decision(
        self, action: actions.Action, problems: Problems, *, leader: bool, running: bool, announced: bool
    ) -> None:
        """Record a decision and the current problems. "serving" requires `announced`: the node's row is written."""
        wait = action if isinstance(action, actions.Wait) else getattr(action, "notice", None)
        local_problems = problems.local()
        waits = problems.waits()
        # Do not report a missing leader if this machine's own address or certificate may be what cuts it off.
        if wait is not None and not (local_problems and wait.topic == "leader"):
            waits.insert(0, wait)
        # Some reports show only the first wait, so put local problems first: they may be causing the other waits.
        self.show(sorted(waits, key=lambda entry: entry.topic not in _ROOT_CAUSE_TOPICS))
        if local_problems and not (running and leader):
            self.set_state("waiting", local_problems[0].reason)
        elif isinstance(action, actions.Wait):
            if not running or not leader:
                self.set_state("waiting", action.reason)
            elif announced:
                self.set_state("serving", action.reason)
        elif isinstance(action, actions.Serve):
            if action.is_split:
                self.set_state("waiting", action.reason)
            elif announced:
                self.set_state("serving", action.reason)
            else:
                registration = problems.registry or "registering this member in the database"
                self.set_state("starting", registration if leader else action.reason)

    def record_leader(self, leader: str) -> None:
        """Record the current leader, "" for none. If the same leader returns after a gap, do not count a change."""
        if leader and leader != self._leader:
            self._leader_changes += bool(self._leader)
            self._leader = leader

    def record_handover(self, handover: Handover) -> None:
        """Record the result of a handover, and save it for the next process."""
        self._handover = msgspec.structs.replace(handover, at=stamp(time.time()))
        try:
            files.replace(self._handover_file, msgspec.json.encode(self._handover) + b"\n")
        except OSError as error:
            log.warning("cannot save the result of the handover: %s", error)

    def _load_handover(self) -> Handover | None:
        try:
            return decoding.from_json(self._handover_file.read_bytes(), Handover)
        except FileNotFoundError:
            return None
        except (OSError, msgspec.DecodeError) as error:
            log.warning("cannot read %s: %s", self._handover_file, error)
            return None

    def show(self, waits: Iterable[actions.Wait]) -> None:
        """Replace the status's `waits` with these. A topic keeps its `since`."""
        new_waits = {}
        for wait in waits:
            previous = self._waits.get(wait.topic)
            if previous is None and wait.problem.is_(Code.CERTIFICATE_REJECTED):  # This usually needs an operator.
                log.warning("%s", wait.problem)
            else:
                log.log(logging.DEBUG if previous else logging.INFO, "waiting (%s): %s", wait.topic, wait.reason)
            new_waits[wait.topic] = Wait.of(
                wait.topic, wait.problem, previous.since if previous else stamp(time.time())
            )
        self._waits = new_waits

    def section(self) -> Status:
        """Return a Status with only the fields that are recorded here."""
        return Status(
            state=self.state,
            reason=self._reason,
            since=stamp(self._since),
            waits=list(self._waits.values()),
            leader_changes=self._leader_changes,
            ready_seconds=None if self._ready_seconds is None else round(self._ready_seconds, 3),
            last_handover=self._handover,
        )


@dataclass(frozen=True)
class Problems:
    """Problems that the latest decision does not report. An empty value means that there is no problem."""

    listen: CannotListen | None
    disk: Problem | None
    certificate: BadCredentials | None
    distrusted: Mapping[str, str]
    registry: str = ""
    # Why this node needs a restart, and what prevents it.
    restart: str | None = None
    # True if this controller cannot use its address or its certificate, so that running peers may appear to be silent.
    unreachable: bool = False
    # The waits for members that cannot be reached at their addresses.
    addresses: tuple[actions.Wait, ...] = ()
    conf: ControllerConf | None = None
    unparsed: str | None = None  # Why the proxy closed a raft connection (`Terms.unparsed`).

    def local(self) -> list[actions.Wait]:
        """Return the local problems that can cut this controller off from its peers."""
        return [w for w in self.waits() if w.topic in ("listen", "certificate")] if self.unreachable else []

    def waits(self) -> list[actions.Wait]:
        """Return a Wait for each problem."""
        certificate = self.certificate
        problems = {
            "listen": self.listen and self.listen.problem,
            "disk": self.disk,
            "certificate": certificate and Code.CERTIFICATE_UNUSABLE(detail=certificate, advice=certificate.remedy),
            "raft": self.unparsed and Code.RAFT_NOT_PARSED(detail=self.unparsed),
            "restart": self.restart and Code.NODE_CANNOT_RESTART(detail=self.restart),
            **{
                f"certificate of {i}": Code.CERTIFICATE_REJECTED(self.conf, id=i, detail=detail)
                for i, detail in self.distrusted.items()
            },
            **{wait.topic: wait.problem for wait in self.addresses},
            "registry": self.registry and Code.NOT_REGISTERED(detail=self.registry),
        }
        return [actions.Wait(topic, problem) for topic, problem in problems.items() if isinstance(problem, Problem)]


def stamp(seconds: float) -> str:
    """Format a Unix timestamp as ISO 8601 in UTC."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))
