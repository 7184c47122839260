"""Starts and stops the applier as the member's node and cluster change, and reports whether reads are local."""

from __future__ import annotations

import asyncio
import math
import platform
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from dbaccessor.accessor import DbAccessor
from dbaccessor.client.core.leader_check import MIN_VOTERS
from dbaccessor.client.local_reads import shared_state
from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.protocol.wire import Member, Role
from dbaccessor.member.replica.applier import BUILDING, Applier
from dbaccessor.member.worker import Worker
from dbaccessor.status import Cluster, LocalReads, Status
from dbaccessor.support import ticks

OFF: Final = "`local_reads` is off"
_POLL_SECONDS: Final = 1.0
_STOP_SECONDS: Final = 5.0


def find_obstacle(is_wanted: bool, members: Sequence[Member], local_id: int | None) -> LocalReads | None:
    """Return why this member cannot keep a replica with the current arguments and members, or None if it can."""
    if not is_wanted:
        return LocalReads(False, OFF, lasting=True)
    if platform.machine() != "x86_64":
        return LocalReads(False, f"local reads have not been tested on {platform.machine()}", lasting=True)
    roles = [member.role for member in members]
    if 0 < (voters := roles.count(Role.VOTER)) < MIN_VOTERS:
        reason = f"they need {MIN_VOTERS} voters, and the cluster has {voters}"
        return LocalReads(False, reason, lasting=True, code="too-few-voters")
    if any(member.dqlite_id == local_id and member.role is Role.SPARE for member in members):
        # Every member joins as a spare. It stays one only if there are enough stand-bys.
        stays_spare = roles.count(Role.STANDBY) >= quorum.STANDBYS
        return LocalReads(False, "this member is a spare, which has no data", lasting=stays_spare)
    return None


class AccessorWithReplica(DbAccessor):
    """The accessor used in a member process. Run `keep_replica` concurrently with its `async with` block.

    `on_worker` is called with the worker when it starts, which may be long before the block is entered.
    """

    def __init__(self, state_dir: Path, is_wanted: bool, on_worker: Callable[[Worker], None]) -> None:
        super().__init__(state_dir, ready_seconds=math.inf)
        self._is_enabled = is_wanted
        self._on_worker = on_worker
        self._applier: Applier | None = None

    async def _run(self, worker: Worker) -> None:
        self._on_worker(worker)
        await super()._run(worker)

    def describe(self) -> Status:
        status = super().describe()
        return msgspec.structs.replace(status, local_reads=self._describe_reads(status.cluster))

    async def keep_replica(self) -> None:
        """Start and stop the applier as needed, until cancelled."""
        await asyncio.to_thread(shutil.rmtree, self._state_dir / shared_state.FOLDER, ignore_errors=True)
        try:
            while self._is_enabled:
                node = self._worker.running_node() if self._worker is not None else None
                if node is not None and self._obstacle():
                    node = None
                applier = self._applier
                if applier is not None and (applier.is_stopping or node is None or applier.terms is not node[1]):
                    await self._stop_applier()
                elif applier is None and node is not None:
                    self._applier = Applier(self._state_dir, *node)
                else:
                    await ticks.next_tick(_POLL_SECONDS)
        finally:
            await self._stop_applier()

    def _obstacle(self) -> LocalReads | None:
        identity = self._running.identity
        return find_obstacle(self._is_enabled, self._running.members, identity.dqlite_id if identity else None)

    def _describe_reads(self, cluster: Cluster | None) -> LocalReads:
        if obstacle := self._obstacle():
            return obstacle
        if self._running.running_node() is None:
            return LocalReads(False, "the node is not running")
        if cluster is None or cluster.leader is None:
            return LocalReads(False, "no leader is known")
        reason = BUILDING if self._applier is None else self._applier.reason
        return LocalReads(not reason, reason)

    async def _stop_applier(self) -> None:
        if self._applier is not None and await asyncio.to_thread(self._applier.stop, _STOP_SECONDS):
            self._applier = None
