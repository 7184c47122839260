"""The history worker, which writes spooled events and detected state changes to the controller database."""

from __future__ import annotations

import functools
import secrets
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

import msgspec

from controller import __version__
from controller.domain.history import changes, events
from controller.domain.history.changes import ClusterState, ControllerState
from controller.domain.history.events import Event
from controller.poller import DEADLINE_SECONDS, Poller
from controller.transactor import Transactor
from dbaccessor.client.aio.database import Transaction
from dbaccessor.network.tls import cert_files, signing
from dbaccessor.state.store import ASIDE
from dbaccessor.status import Cluster, Status
from dbaccessor.support import decoding, files
from dbaccessor.support.text import pem, reader

NAME: Final = "history"
MAX_EVENTS = 10_000

_INSERT: Final = (
    "INSERT INTO controller_event (id, time, kind, actor, text, controller_id) VALUES (?, ?, ?, ?, ?, ?)"
    " ON CONFLICT (id) DO NOTHING"
)
_SELECT: Final = (
    "SELECT id, time, kind, actor, text, controller_id FROM controller_event"
    " WHERE time >= :since AND :kind IN ('', kind) ORDER BY time DESC, number DESC LIMIT :limit"
)


class Recorder(Poller):
    """Records events on every controller. Only the leader records changes to the cluster itself.

    `status` returns the current status document.
    """

    without = "cannot update the history"
    poll_seconds = 0.5

    def __init__(
        self, database: Transactor, state_dir: Path, controller_id: str, code: str, status: Callable[[], Status]
    ) -> None:
        self._database = database
        self._state_dir = state_dir
        self._controller_id = controller_id
        self._code = code
        self._status = status
        self._tenure = secrets.token_hex(4)
        self._recorded: tuple[ClusterState | None, ControllerState] | None = None

    async def events(self, limit: int, since: str, kind: str) -> list[Event]:
        """Return the most recent events in chronological order. An empty `since` or `kind` matches all events."""
        params = {"since": since, "kind": kind, "limit": limit}
        rows = await self._database.run(lambda tx: tx.query(_SELECT, params), read_only=True)
        return [Event(*row) for row in reversed(rows.rows)]

    async def poll(self) -> bool:
        cluster = self._read_cluster_state()
        controller = self._read_controller_state()
        spooled = events.spooled(self._state_dir)
        if (cluster, controller) == self._recorded and not spooled:
            return False

        async def record(tx: Transaction) -> ClusterState | None:
            new_events = sorted(spooled.values(), key=lambda event: event.time)
            before = await _replace_baseline(tx, f"controller {self._controller_id}", controller)
            # Read the cluster again, because this node may have lost the leadership while the transaction waited.
            if (current_cluster := self._read_cluster_state()) is not None:
                new_events += changes.of_cluster(
                    await _replace_baseline(tx, "cluster", current_cluster), current_cluster
                )
            await self._insert(tx, [*new_events, *changes.of_controller(self._controller_id, before, controller)])
            return current_cluster

        if cluster is not None or spooled or self._recorded is None or controller != self._recorded[1]:
            cluster = await self._database.run(record, deadline_seconds=DEADLINE_SECONDS)
        self._recorded = cluster, controller
        for path in spooled:
            path.unlink()
        return True

    async def _insert(self, tx: Transaction, new_events: Iterable[Event]) -> None:
        for event in new_events:
            await tx.execute(_INSERT, (event.id, event.time, event.kind, event.actor, event.text, self._controller_id))
        trim = "DELETE FROM controller_event WHERE number <= (SELECT max(number) FROM controller_event) - ?"
        await tx.execute(trim, (MAX_EVENTS,))

    def _read_cluster_state(self) -> ClusterState | None:
        """Return the cluster's state, or None if this node is not the leader."""
        cluster = self._status().cluster or Cluster()
        if cluster.leader != self._controller_id or not cluster.members:
            self._tenure = secrets.token_hex(4)
            return None
        roles = {member.name: member.role for member in cluster.members}
        return ClusterState(cluster.epoch, self._controller_id, roles, cluster.log_ended_at > 0, self._tenure)

    def _read_controller_state(self) -> ControllerState:
        paths = (self._state_dir / cert_files.DIRECTORY / name for name in (cert_files.CERTIFICATE, cert_files.API))
        certificates = {path.name: _describe(path, stamp) for path in paths if (stamp := files.stamp(path))}
        aside = tuple(sorted(directory.name for directory in (self._state_dir / ASIDE).glob("*")))
        return ControllerState(__version__, self._code, certificates, aside)


async def _replace_baseline[State: (ClusterState, ControllerState)](
    tx: Transaction, subject: str, state: State
) -> State | None:
    """Store the state, and return the previous one."""
    previous = await tx.query("SELECT state FROM controller_event_baseline WHERE subject = ?", (subject,))
    await tx.execute(
        "INSERT INTO controller_event_baseline (subject, state) VALUES (?, ?)"
        " ON CONFLICT (subject) DO UPDATE SET state = excluded.state",
        (subject, msgspec.json.encode(state).decode()),
    )
    try:
        return decoding.from_json(previous.scalar(), type(state)) if previous.rows else None
    except msgspec.DecodeError:
        return None


@functools.lru_cache(maxsize=4)
def _describe(path: Path, _stamp: tuple[int, ...]) -> str:
    try:
        certificate = signing.certificates(pem.clean(reader.read(path)).encode())[0]
    except (OSError, ValueError, IndexError):
        return "unreadable"
    return f"serial {certificate.serial_number:x}, valid until {certificate.not_valid_after_utc:%Y-%m-%d}"
