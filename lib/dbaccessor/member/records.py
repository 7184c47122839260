"""Keeps two records up to date while there is a leader: this node's row in the database, and members.json on disk.

The row tells the other controllers about this node. members.json has a copy of all rows, for times without a leader.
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
# The pause while this node's row is missing. Until the row is written, this controller does not serve.
_UNANNOUNCED_SECONDS = 0.25
# If the row cannot be written, wait this long before reporting that. An election ends sooner.
_QUIET_SECONDS = 5.0


@dataclass(kw_only=True)
class MemberRecords:
    """Writes this node's row when the node starts or its address changes, and members.json when any row changes.

    `application` is the version of the program that embeds this package. `on_announced` is called when the row is
    written. `problem` says why it cannot be written, or is "".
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
        # If this process has bootstrapped the cluster, its configuration's generation at that time. Otherwise 0.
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
        """Keep both records until cancelled. A failure is logged, and the next round tries again."""
        failure: Exception | None = None
        while True:
            soon = not self.announced and not _is_final(failure)
            await ticks.next_tick(_UNANNOUNCED_SECONDS if soon else _PAUSE_SECONDS)
            cluster_view = self.cluster_view()
            identity = cluster_view.identity
            conf = self.roster.conf
            writable = cluster_view.leader and not self.departure.stopping
            if identity is None or conf is None or identity.state != "member" or not writable:
                # The row cannot be written now. That is not a `problem`: the status already reports the cause.
                self.problem = ""
                self._failing_since = None
                continue
            try:
                if not self.announced or conf.local_address != self._announced_address:
                    await self._announce(identity, conf)
                await self.remember(identity, cluster_view, conf)
                failure = None
                self.roster.update_addresses()
            except (errors.DbAccessorError, OSError) as error:
                if str(error) != str(failure):
                    log.info("registry: %s", error)
                failure = error

    def _closed_for_good(self) -> int:
        """Return the end of the closed segments, without the uncommitted entries that raft may yet cut off."""
        closed = disk_log.closed_until(self.data_dir)
        commit = self.commit_index()
        return closed if commit is None else min(closed, commit)

    async def _announce(self, identity: Identity, conf: ControllerConf) -> None:
        """Write this node's row. If the database refuses it, or if this fails for long, set `problem`."""
        loop = asyncio.get_running_loop()
        began = loop.time()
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
            since = self._failing_since = began if self._failing_since is None else self._failing_since
            if _is_final(error) or loop.time() - since >= _QUIET_SECONDS:
                self.problem = f"cannot register this member in the database: {error}"
            raise
        self.problem = ""
        self._failing_since = None
        self._announced_as = identity
        self._announced_address = conf.local_address
        self.on_announced()

    async def remember(self, identity: Identity, cluster_view: ClusterView, conf: ControllerConf) -> None:
        """Write the cluster's current members into members.json. Raises DbAccessorError."""
        known = self.roster.known
        loads = known.loads
        if refused := _refused(known.dropped, cluster_view, identity):
            await node_rows.forget_dropped(self.database, refused)
        rows, left_behind = await node_rows.rows(self.database)
        if known.loads != loads:
            return  # Meanwhile this node was reconfigured, or lost its identity. So the rows are outdated.
        if conf.generation < known.members.generation:
            return  # Meanwhile a newer configuration came, with other addresses.
        # A member that controller.conf has never listed is reached at the address in its row.
        names = {m.name for m in cluster_view.members}
        in_rows = {r.controller_id: r.address for r in rows if r.name in names and r.address}
        addresses = {**in_rows, **self.roster.addresses}
        current = {
            m.name: Known(controller_of(m.name), m.name, addresses.get(controller_of(m.name), ""), str(m.role))
            for m in cluster_view.members
        }
        if not current:
            return
        # Keep remembering a former member, unless its controller has joined again with a new node (left out of
        # `earlier`) or has departed (left out of `unclear`).
        joining = [Known(r.controller_id, r.name, r.address) for r in rows if r.name not in current]
        joined = {k.controller_id for k in current.values()}
        earlier = [
            k for k in known.members.known if not k.dropped and (k.name in current or k.controller_id not in joined)
        ]
        listed = {k.controller_id for k in (*left_behind, *current.values())}
        unclear = [k for k in (*earlier, *joining) if k.controller_id not in conf.departed]
        if conf.has_rule(Rule.FORGET_UNLISTED_ADDRESSES):  # A mistyped entry of `members` is not asked forever.
            wanted = {*listed, *conf.db_bind_addresses, *(k.controller_id for k in unclear)}
            addresses = {i: a for i, a in addresses.items() if i in wanted}
        others = [r for r in rows if r.controller_id != identity.controller_id]
        recorded = max((r.generation for r in others), default=0)
        known.save(
            recorded=recorded,
            recorded_by=tuple(r.controller_id for r in others if r.generation == recorded),
            known=merge_known(unclear, [*left_behind, *current.values()]),
            role=current[identity.name].role if identity.name in current else known.members.role,
            closed=self._closed_for_good(),
            addresses={i: a for i, a in addresses.items() if i in listed or i not in conf.departed},
        )
        if not cluster_view.leading:
            return
        # A leader may have removed a member, and died before it deleted the member's row. So delete such rows here.
        # They would block each schema patch that needs a newer version, and clients would still get the old address.
        for row in rows:
            if row.controller_id in conf.departed and row.name not in current:
                await node_rows.delete(self.database, row.name)
                log.info("deleted the row that departed member %s left behind", row.name)


def _is_final(error: Exception | None) -> bool:
    return isinstance(error, errors.Refused) and not isinstance(error, errors.LATER)


def _refused(dropped: Iterable[Known], cluster_view: ClusterView, identity: Identity) -> list[str]:
    """Return the raft names of the `dropped` members whose answers show that they know the new epoch."""
    return [
        known.name
        for known in dropped
        if (answer := cluster_view.answers.get(known.controller_id)) is not None
        and (answer.name != known.name or answer.superseded is not None or answer.epoch == identity.epoch)
    ]
