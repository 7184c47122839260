"""Keeps two records up to date while there is a leader: this node's row in the database, and members.json on disk.

The row describes this node to the other controllers. members.json holds a copy of all rows, for use when there is no
leader.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from dbaccessor import errors
from dbaccessor.client.aio.database import Database
from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.member import node_rows
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.roster import Roster
from dbaccessor.member.waits import Departure
from dbaccessor.modes import Rule
from dbaccessor.state.identity import Identity, Known, controller_of, merge_known
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_PAUSE_SECONDS = 2.0
# The interval while this node's row is missing. The controller does not serve until the row is written.
_UNANNOUNCED_SECONDS = 0.25
# Wait this long before reporting that the row cannot be written. An election takes less time.
_QUIET_SECONDS = 5.0


@dataclass(kw_only=True)
class MemberRecords:
    """Writes this node's row when the node starts or its address changes, and members.json when any row changes.

    `application` is the version of the program that embeds this package. `on_announced` is called when the row is
    written. `problem` is the reason why it cannot be written, or is "".
    """

    database: Database
    roster: Roster
    data_dir: Path
    departure: Departure
    application: int
    cluster_view: Callable[[], ClusterView]
    on_announced: Callable[[], None]
    commit_index: Callable[[], int | None] = lambda: None

    def __post_init__(self) -> None:
        self.problem = ""
        self._announced_as: Identity | None = None
        # The configuration generation at which this process bootstrapped the cluster, or 0 if it did not.
        self._bootstrapped_at_generation = 0
        # The time since which writing this node's row has been failing, or None after a success.
        self._failing_since: float | None = None
        self._announced_address: str | None = None

    @property
    def announced(self) -> bool:
        """Return whether the row has this node's current identity."""
        return self._announced_as is not None and self._announced_as == self.cluster_view().identity

    def announce_again(self) -> None:
        self._announced_as = None

    def bootstrapped(self, generation: int) -> None:
        self._bootstrapped_at_generation = generation

    async def run(self) -> None:
        """Maintain both records until cancelled. A failure is logged, and retried in the next round."""
        failure: Exception | None = None
        while True:
            is_urgent = not self.announced and not _is_permanent(failure)
            await ticks.next_tick(_UNANNOUNCED_SECONDS if is_urgent else _PAUSE_SECONDS)
            cluster_view = self.cluster_view()
            identity = cluster_view.identity
            conf = self.roster.conf
            can_write = cluster_view.leader and not self.departure.stopping
            if identity is None or conf is None or identity.state != "member" or not can_write:
                # The row cannot be written now. That is not a `problem`: the status already reports the cause.
                self.problem = ""
                self._failing_since = None
                continue
            try:
                if not self.announced or conf.local_address != self._announced_address:
                    await self._announce(identity, conf)
                await self.save_members(identity, cluster_view, conf)
                failure = None
                self.roster.update_addresses()
            except (errors.DbAccessorError, OSError) as error:
                if str(error) != str(failure):
                    log.info("registry: %s", error)
                failure = error

    def _committed_closed_index(self) -> int:
        """Return the end of the closed segments, excluding uncommitted entries that raft may still truncate."""
        closed_index = disk_log.closed_until(self.data_dir)
        commit_index = self.commit_index()
        return closed_index if commit_index is None else min(closed_index, commit_index)

    async def _announce(self, identity: Identity, conf: ControllerConf) -> None:
        """Write this node's row. Set `problem` if the database rejects it, or if the write keeps failing."""
        loop = asyncio.get_running_loop()
        started_at = loop.time()
        try:
            await node_rows.announce(
                self.database,
                identity,
                conf.local_address or "",
                self._bootstrapped_at_generation,
                self.roster.known.dropped,
                self.application,
            )
        except (errors.DbAccessorError, OSError) as error:
            since = self._failing_since = started_at if self._failing_since is None else self._failing_since
            if _is_permanent(error) or loop.time() - since >= _QUIET_SECONDS:
                self.problem = f"cannot register this member in the database: {error}"
            raise
        self.problem = ""
        self._failing_since = None
        self._announced_as = identity
        self._announced_address = conf.local_address
        self.on_announced()

    async def save_members(self, identity: Identity, cluster_view: ClusterView, conf: ControllerConf) -> None:
        """Write the cluster's current members into members.json. Raises DbAccessorError."""
        known_members = self.roster.known
        loads = known_members.loads
        if informed_names := _refused(known_members.dropped, cluster_view, identity):
            await node_rows.forget_dropped(self.database, informed_names)
        rows, dropped = await node_rows.rows(self.database)
        if known_members.loads != loads:
            return  # The rows are outdated: this node was reconfigured or lost its identity during the query.
        if conf.generation < known_members.members.generation:
            return  # A newer configuration, with different addresses, arrived during the query.
        # A member that controller.conf has never listed is reached at the address in its row.
        names = {m.name for m in cluster_view.members}
        row_addresses = {r.controller_id: r.address for r in rows if r.name in names and r.address}
        unconfirmed_ids = self.roster.unconfirmed_ids
        addresses = row_addresses | {i: a for i, a in self.roster.addresses.items() if i not in unconfirmed_ids}
        current_members = {
            m.name: Known(controller_of(m.name), m.name, addresses.get(controller_of(m.name), ""), str(m.role))
            for m in cluster_view.members
        }
        if not current_members:
            return
        # Keep remembering a former member, unless its controller has rejoined with a new node (omitted from
        # `previous_members`) or has departed (omitted from `possible_members`).
        joining = [Known(r.controller_id, r.name, r.address) for r in rows if r.name not in current_members]
        joined_ids = {k.controller_id for k in current_members.values()}
        # Also forget a member that has left with its unit, or a later epoch would report it as dropped. Its row keeps
        # it in `joining` until its removal is committed, and controller.conf lists it until it has departed.
        leaving_ids = conf.db_bind_addresses.keys() & {*conf.leaving, *conf.removed}
        previous_members = [
            k
            for k in known_members.members.known
            if not k.dropped and (k.name in current_members or k.controller_id not in joined_ids | leaving_ids)
        ]
        listed_ids = {k.controller_id for k in (*dropped, *current_members.values())}
        possible_members = [k for k in (*previous_members, *joining) if k.controller_id not in conf.departed]
        if conf.has_rule(Rule.FORGET_UNLISTED_ADDRESSES):  # Do not poll a mistyped entry of `members` forever.
            retained_ids = {*listed_ids, *conf.db_bind_addresses, *(k.controller_id for k in possible_members)}
            addresses = {i: a for i, a in addresses.items() if i in retained_ids}
        other_rows = [r for r in rows if r.controller_id != identity.controller_id]
        max_generation = max((r.generation for r in other_rows), default=0)
        known_members.save(
            recorded=max_generation,
            recorded_by=tuple(r.controller_id for r in other_rows if r.generation == max_generation),
            known=merge_known(possible_members, [*dropped, *current_members.values()]),
            role=current_members[identity.name].role
            if identity.name in current_members
            else known_members.members.role,
            closed=self._committed_closed_index(),
            addresses={i: a for i, a in addresses.items() if i in listed_ids or i not in conf.departed},
        )
        self.roster.clear_temporary_addresses()
        if not cluster_view.leading:
            return
        # A leader may have crashed after removing a member but before deleting its row, so delete such rows here. They
        # would block every schema patch that needs a newer version, and clients would keep getting the old address.
        for row in rows:
            if row.controller_id in conf.departed and row.name not in current_members:
                await node_rows.delete(self.database, row.name)
                log.info("deleted the row that departed member %s left behind", row.name)


def _is_permanent(error: Exception | None) -> bool:
    return isinstance(error, errors.Refused) and not isinstance(error, errors.LATER)


def _refused(dropped: Iterable[Known], cluster_view: ClusterView, identity: Identity) -> list[str]:
    """Return the raft names of the `dropped` members whose responses show that they know of the new epoch."""
    return [
        known.name
        for known in dropped
        if (answer := cluster_view.answers.get(known.controller_id)) is not None
        and (answer.name != known.name or answer.superseded is not None or answer.epoch == identity.epoch)
    ]
