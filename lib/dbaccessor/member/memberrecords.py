"""Keeps two records up to date while there is a leader: this node's row in the database, and members.json on disk.

The row tells the other controllers about this node. members.json has a copy of all rows, for times without a leader.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable

from dbaccessor import errors, ticks
from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.raft import raftlog
from dbaccessor.member.clusterview import ClusterView
from dbaccessor.member.sharedstate import SharedState
from dbaccessor.schema import noderows
from dbaccessor.schema.namespaces import CONTROLLER
from dbaccessor.state.identity import Identity, Known, controller_of, merge_known

log = logging.getLogger(__name__)

_PAUSE_SECONDS = 2.0
# The pause while this node's row is missing. Until the row is written, this controller does not serve.
_UNANNOUNCED_SECONDS = 0.25
# If the row cannot be written, wait this long before reporting that. An election ends sooner.
_QUIET_SECONDS = 5.0


class MemberRecords:
    """Writes this node's row when the node starts or its address changes, and members.json when any row changes."""

    def __init__(self, shared: SharedState) -> None:
        self._shared = shared
        self._database = shared.databases.database(CONTROLLER)
        # The time since which writing this node's row has been failing, or None after a success.
        self._failing_since: float | None = None
        self._announced_address: str | None = None

    async def run(self) -> None:
        """Keep both records until cancelled. A failure is logged, and the next round tries again."""
        shared = self._shared
        failure: Exception | None = None
        while True:
            soon = not shared.announced and not _is_final(failure)
            await ticks.following_tick(_UNANNOUNCED_SECONDS if soon else _PAUSE_SECONDS)
            identity, conf, cluster_view = shared.identity, shared.conf, shared.cluster_view()
            writable = cluster_view.leader and not shared.stopping
            if identity is None or conf is None or identity.state != "member" or not writable:
                # The row cannot be written now. That is not a `row_problem`: the status already reports the cause.
                shared.row_problem, self._failing_since = "", None
                continue
            try:
                if not shared.announced or conf.own_address != self._announced_address:
                    await self._announce(identity, conf)
                await self.remember(identity, cluster_view, conf)
                failure = None
                shared.update_addresses()
            except (errors.DbAccessorError, OSError) as error:
                if str(error) != str(failure):
                    log.info("registry: %s", error)
                failure = error

    async def _announce(self, identity: Identity, conf: ControllerConf) -> None:
        """Write this node's row. If the database refuses it, or if this fails for long, set `row_problem`."""
        shared, loop = self._shared, asyncio.get_running_loop()
        began = loop.time()
        try:
            await noderows.announce(
                self._database,
                identity,
                conf.own_address or "",
                shared.founded_at_generation,
                shared.known.dropped,
                shared.application,
            )
        except (errors.DbAccessorError, OSError) as error:
            since = self._failing_since = began if self._failing_since is None else self._failing_since
            if _is_final(error) or loop.time() - since >= _QUIET_SECONDS:
                shared.row_problem = f"its row cannot be written into the database: {error}"
            raise
        shared.row_problem, self._failing_since = "", None
        shared.announced_as, self._announced_address = identity, conf.own_address
        shared.wake.set()

    async def remember(self, identity: Identity, cluster_view: ClusterView, conf: ControllerConf) -> None:
        """Write the cluster's current members into members.json. Raises DbAccessorError."""
        known = self._shared.known
        loads = known.loads
        if refused := _refused(known.dropped, cluster_view, identity):
            await noderows.forget_dropped(self._database, refused)
        rows, left_behind = await noderows.rows(self._database)
        if known.loads != loads:
            return  # Meanwhile this node was reconfigured, or lost its identity. So the rows are outdated.
        if conf.generation < known.members.generation:
            return  # Meanwhile a newer configuration came, with other addresses.
        # A member that controller.conf has never listed is reached at the address in its row.
        names = {m.name for m in cluster_view.members}
        in_rows = {r.controller_id: r.address for r in rows if r.name in names and r.address}
        addresses = {**in_rows, **self._shared.dialer.book.addresses}
        now = {
            m.name: Known(controller_of(m.name), m.name, addresses.get(controller_of(m.name), ""), str(m.role))
            for m in cluster_view.members
        }
        if not now:
            return
        # Keep remembering a former member, unless its controller has joined again with a new node (left out of
        # `earlier`) or has departed (left out of `unclear`).
        joining = [Known(r.controller_id, r.name, r.address) for r in rows if r.name not in now]
        joined = {k.controller_id for k in now.values()}
        earlier = [k for k in known.members.known if not k.dropped and (k.name in now or k.controller_id not in joined)]
        listed = {k.controller_id for k in (*left_behind, *now.values())}
        unclear = [k for k in (*earlier, *joining) if k.controller_id not in conf.departed]
        others = [r for r in rows if r.controller_id != identity.controller_id]
        recorded = max((r.generation for r in others), default=0)
        known.save(
            recorded=recorded,
            recorded_by=tuple(r.controller_id for r in others if r.generation == recorded),
            known=merge_known(unclear, [*left_behind, *now.values()]),
            role=now[identity.name].role if identity.name in now else known.members.role,
            closed=raftlog.closed_until(self._shared.store.data_dir),
            addresses={i: a for i, a in addresses.items() if i in listed or i not in conf.departed},
        )
        # A leader may have removed a member, and died before it deleted the member's row. So delete such rows here.
        # They would block each schema patch that needs a newer version, and clients would still get the old address.
        for row in rows if cluster_view.leading else ():
            if row.controller_id in conf.departed and row.name not in now:
                await noderows.delete(self._database, row.name)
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
