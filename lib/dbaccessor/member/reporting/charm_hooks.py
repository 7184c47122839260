"""Asks the charm to run a hook when controllerd has a change for it to act on.

There are three reasons: the unit has to publish a new db-state in its databag; `juju status` or related applications
are out of date; or controllerd may need a newer list of controllers. Juju has no event for any of these. `notify`
limits how often hooks run. A lost request does no harm, because the next one has the same effect.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass

import msgspec

from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.protocol.connection import Member, Role
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.raft.disk_log import NO_ENTRY
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.policy import headline, remedies
from dbaccessor.member.records import MemberRecords
from dbaccessor.member.roster import Roster
from dbaccessor.state.disk_health import Disk
from dbaccessor.state.identity import DbState, Identity, controller_of
from dbaccessor.state.store import Store
from dbaccessor.status import Headline, Line, Status
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_POLL_SECONDS = 0.5
# Wait this long before reading the log: the node may report a change before it is on disk. A slow disk may need longer.
_LOG_WRITE_SECONDS = 0.1
_FIRST_PAUSE_SECONDS = 3.0
_MAX_PAUSE_SECONDS = 300.0
# The longest pause between hook requests in urgent cases: there is no leader, so writes fail; or a unit is leaving.
_MAX_URGENT_PAUSE_SECONDS = 8.0
# Request a hook only after `juju status` has been out of date for this long. An election takes less time.
_DEBOUNCE_SECONDS = 1.0
# After a request, a hook updates `juju status` within this time. If not, the request was lost.
_HOOK_SECONDS = 15.0


class DisplayedStatus(msgspec.Struct, frozen=True):
    """What a hook has shown in `juju status`. A line is None if it is unknown, or if another unit shows it."""

    controller: Line | None = None
    cluster: Line | None = None
    clients: str | None = None  # A digest of the data published to related applications, or "" if there is none yet.


@dataclass(kw_only=True)
class CharmHooks:
    """Watches for changes that the charm has to act on, and then calls `notify`, which requests a hook."""

    store: Store
    disk: Disk
    roster: Roster
    records: MemberRecords
    cluster_view: Callable[[], ClusterView]
    status: Callable[[], Status]
    notify: Callable[[], None]
    has_charm: bool = True  # Without a charm, only db-state.json is maintained, for restoring a lost identity.

    def __post_init__(self) -> None:
        self._pause_seconds = _FIRST_PAUSE_SECONDS
        self._conf_request_at: float | None = None
        self._status_request_at = 0.0
        self._outdated_since = math.inf
        self._shown = DisplayedStatus()
        # A digest of the data that related applications should have now. The API server sets this.
        self.current_clients_digest: str | None = None

    @property
    def db_state(self) -> DbState | None:
        """Return what the charm has to publish about this node, or None while the node is not a member."""
        return self.store.db_state() if self.cluster_view().identity is not None else None

    @property
    def clients(self) -> str | None:
        """Return the digest of what the last hook published to related applications, or None if there are none."""
        return self._shown.clients

    def end(self) -> None:
        """Stop requesting hooks, which would delay a removed unit's final hooks. Any thread may call this."""
        self.notify = lambda: None

    async def run(self) -> None:
        while True:
            await ticks.next_tick(_POLL_SECONDS)
            cluster_view = self.cluster_view()
            identity = cluster_view.identity
            if identity is not None and cluster_view.leader and self.records.announced:
                try:
                    await self.update(identity, cluster_view)
                except OSError as error:
                    log.log(logging.DEBUG if self.disk.problem else logging.WARNING, "db-state: %s", error)
            if self.has_charm:
                self.request_hook_if_outdated(headline.summarize(self.status()))
                self.request_newer_conf(self.roster.conf, cluster_view)

    async def update(self, identity: Identity, cluster_view: ClusterView) -> None:
        """Save a new db-state if the role or the voters have changed, with a log index at or after that change."""
        old_state = self.store.db_state()
        new_state = db_state(identity, cluster_view.members, old_state, cluster_view.roles.left_behind)
        if new_state is None or new_state == old_state:
            return
        await asyncio.sleep(_LOG_WRITE_SECONDS)
        if self.cluster_view().identity != identity:
            return
        last_entry = disk_log.last_entry_on_disk(self.store.data_dir) or NO_ENTRY
        new_state = msgspec.structs.replace(new_state, last_index=last_entry.index, last_term=last_entry.term)
        self.store.save_db_state(new_state)
        log.info(
            "new db-state: role %s, voters %s, index %d", new_state.role, ", ".join(new_state.voters), last_entry.index
        )
        self.notify()

    def record_displayed_status(self, shown: DisplayedStatus) -> None:
        """Record what a hook has just displayed. Any thread may call this."""
        # Allow the next hook request immediately, unless the hook changed nothing although related applications are out
        # of date. In that case, another hook right now would do no better.
        if shown != self._shown or shown.clients in (None, self.current_clients_digest):
            self._status_request_at = 0.0
        self._shown = shown

    def request_hook_if_outdated(self, present: Headline) -> None:
        """Request a hook if the last hook's results have been out of date for some time. Call this regularly."""
        now = time.monotonic()
        displayed = self._shown
        clients = self.current_clients_digest
        clients_are_current = None in (displayed.clients, clients) or displayed.clients == clients
        is_current = (
            clients_are_current
            and displayed.controller == present.controller.as_shown
            and displayed.cluster in (None, present.cluster.as_shown)
        )
        self._outdated_since = math.inf if is_current else min(self._outdated_since, now)
        if now - self._outdated_since >= _DEBOUNCE_SECONDS and now >= self._status_request_at:
            is_repeat = now - self._outdated_since >= _HOOK_SECONDS
            log.log(logging.DEBUG if is_repeat else logging.INFO, "%s", present.controller.text)
            self._status_request_at = now + _HOOK_SECONDS
            self.notify()

    def request_newer_conf(self, conf: ControllerConf | None, cluster_view: ClusterView) -> None:
        """Request hooks to refresh the configuration while a peer is silent, or an existing cluster has no leader.

        The operator may have removed the silent controller's unit. Juju still lists that unit for a minute after
        `remove-unit --force`, and runs no hook on the other units when it is finally gone, so only a requested hook can
        notice. Requests back off, so a machine that is merely down causes few hooks.
        """
        now = time.monotonic()
        member_ids = [controller_of(member.name) for member in cluster_view.members]
        reason = "" if cluster_view.leader else "no leader"
        if conf is None or not (cluster_view.leader or conf.bootstrapped):
            reason = ""  # The first controller is still bootstrapping the cluster.
        elif silent_ids := {*conf.others, *member_ids} - {conf.controller_id, *cluster_view.answers}:
            reason = f"no response from {remedies.named(conf, silent_ids)}"
        if not reason:
            self._pause_seconds = _FIRST_PAUSE_SECONDS
            self._conf_request_at = None
            return
        can_wait = cluster_view.leader and not (conf and conf.leaving)
        max_pause_seconds = _MAX_PAUSE_SECONDS if can_wait else _MAX_URGENT_PAUSE_SECONDS
        self._conf_request_at = (
            now + self._pause_seconds
            if self._conf_request_at is None
            else min(self._conf_request_at, now + max_pause_seconds)
        )
        if now < self._conf_request_at:
            return
        is_first_request = self._pause_seconds == _FIRST_PAUSE_SECONDS
        log.log(
            logging.INFO if is_first_request else logging.DEBUG,
            "%s: asking the charm for a newer configuration",
            reason,
        )
        self._pause_seconds = min(2 * self._pause_seconds, max_pause_seconds)
        self._conf_request_at = now + self._pause_seconds
        self.notify()


def db_state(
    identity: Identity, members: tuple[Member, ...], before: DbState | None, left_behind: Collection[int] = ()
) -> DbState | None:
    """Return what the charm publishes about this node, with `last_index` left at 0. Return None for a non-member.

    If nothing but the log index has changed, return `before`. Every hook raises the index, so publishing each new index
    would cause an endless chain of hooks. A voter in `left_behind` is omitted, although it keeps its vote: the report
    then forbids it to become the only member with its old log.
    """
    local = next((m for m in members if m.dqlite_id == identity.dqlite_id), None)
    if local is None or identity.state != "member":
        return None
    voters = (m for m in members if m.role == Role.VOTER and m.dqlite_id not in left_behind)
    new = DbState(
        cluster_uuid=identity.cluster_uuid,
        epoch=identity.epoch,
        controller_id=identity.controller_id,
        role=str(local.role),
        voters=tuple(sorted(controller_of(m.name) for m in voters)),
        last_index=0,
    )
    return before if before is not None and new.same_cluster_shape(before) else new
