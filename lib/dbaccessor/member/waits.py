"""Records the worker's state, what it is waiting for, and its last handover of leadership, for the status document."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

import msgspec

from dbaccessor.member.policy import actions, remedies
from dbaccessor.member.proxy.listener import CannotListen
from dbaccessor.network.tls.cert_files import BadCredentials
from dbaccessor.state.disk_health import Fault
from dbaccessor.status import Handover, Status, Wait
from dbaccessor.support import decoding, files

log = logging.getLogger(__name__)

# A file in the state directory. A process exits right after a handover, so its successor reports the result.
LAST_HANDOVER = "last-handover.json"
_ROOT_CAUSE_TOPICS = ("listen", "certificate", "disk")
_DISTRUST_TOPIC = "certificate of"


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
            waits.insert(0, (wait.topic, wait.reason, wait.remedy))
        # Some reports show only the first wait, so put local problems first: they may be causing the other waits.
        self.show(sorted(waits, key=lambda entry: entry[0] not in _ROOT_CAUSE_TOPICS))
        if local_problems and not (running and leader):
            self.set_state("waiting", local_problems[0][1])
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

    def show(self, waits: Iterable[tuple[str, str, str]]) -> None:
        """Replace the status's `waits` with these (topic, reason, remedy) tuples. A topic keeps its `since`."""
        new_waits = {}
        for topic, reason, remedy in waits:
            previous = self._waits.get(topic)
            if previous is None and topic.startswith(_DISTRUST_TOPIC):  # This usually needs an operator.
                log.warning("%s; %s", reason, remedy)
            else:
                log.log(logging.INFO if previous is None else logging.DEBUG, "waiting (%s): %s", topic, reason)
            since = previous.since if previous is not None else stamp(time.time())
            new_waits[topic] = Wait(for_=topic, since=since, reason=reason, remedy=remedy)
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
    disk: Fault | None
    certificate: BadCredentials | None
    distrusted: Mapping[str, str]
    registry: str = ""
    # Why this node needs a restart, and what prevents it.
    restart: str | None = None
    # True if this controller cannot use its address or its certificate, so that running peers may appear to be silent.
    unreachable: bool = False
    # The waits for members that cannot be reached at their addresses.
    addresses: tuple[tuple[str, str, str], ...] = ()
    trust_remedy: str = remedies.CHARM.trust
    unparsed: str | None = None  # Why the proxy closed a raft connection (`Terms.unparsed`).

    def local(self) -> list[tuple[str, str, str]]:
        """Return (topic, reason, remedy) for each local problem that can cut this controller off from its peers."""
        return [w for w in self.waits() if w[0] in ("listen", "certificate")] if self.unreachable else []

    def waits(self) -> list[tuple[str, str, str]]:
        """Return (topic, reason, remedy) for each problem."""
        waits = []
        if self.listen is not None:
            waits.append(("listen", str(self.listen), self.listen.remedy))
        if self.disk is not None:
            waits.append(("disk", *self.disk))
        if self.certificate is not None:
            waits.append(("certificate", str(self.certificate), self.certificate.remedy))
        if self.unparsed:
            remedy = (
                "install a libdqlite version that this release was tested with on all members, then restart this one"
            )
            waits.append(("raft", self.unparsed, remedy))
        if self.restart:
            waits.append(("restart", self.restart, "fix the cause; the node will then restart automatically"))
        for controller_id, problem in self.distrusted.items():
            waits.append(
                (f"{_DISTRUST_TOPIC} {controller_id}", f"member {controller_id}: {problem}", self.trust_remedy)
            )
        waits += self.addresses
        if self.registry:
            remedy = "the member retries automatically and will serve once it is registered"
            waits.append(("registry", self.registry, remedy))
        return waits


def stamp(seconds: float) -> str:
    """Format a Unix timestamp as ISO 8601 in UTC."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))
