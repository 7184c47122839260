"""Samples the state of the log twice a second, and passes it to the `Keeper`.

A member's own commit index can be arbitrarily old, for example during a partition. A sample therefore needs evidence,
which the members' regular polls provide: every committed entry is stored on a majority of the voters, so nothing was
committed beyond the highest index that any majority has stored.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Final

from dbaccessor.conf import ControllerConf
from dbaccessor.member.history.keeper import Keeper, Position
from dbaccessor.member.history.layout import Sample
from dbaccessor.member.node_manager import NodeManager
from dbaccessor.member.peer_watch import PeerWatch, StoredIndex
from dbaccessor.state.disk_health import Disk
from dbaccessor.support import ticks
from dbaccessor.support.majority import quorum

_PERIOD_SECONDS: Final = 0.5


@dataclass(frozen=True, kw_only=True)
class Recorder:
    """Runs the keeper in a thread, so that no commit ever waits for it."""

    keeper: Keeper
    node: NodeManager
    peers: PeerWatch
    disk: Disk
    conf: Callable[[], ControllerConf | None]

    async def run(self) -> None:
        while True:
            await ticks.next_tick(_PERIOD_SECONDS)  # The members are polled at the same tick.
            own_index = self._read_own_index()
            await ticks.next_tick(_PERIOD_SECONDS / 2)
            if (conf := self.conf()) is None:
                continue
            position = self._read_position()
            sample = None if position is None else self._take_sample(position, own_index)
            step = functools.partial(self.keeper.step, has_disk_failed=self.disk.failure is not None)
            with contextlib.suppress(RuntimeError):  # No thread is available. The next round tries again.
                await asyncio.to_thread(step, position, sample, conf.history_hours)

    def _read_own_index(self) -> StoredIndex | None:
        asked_at = time.clock_gettime(time.CLOCK_BOOTTIME)
        if (identity := self.node.identity) is None or not (index := self.node.stored_index()):
            return None
        return StoredIndex(identity.name, identity.epoch, index, asked_at)

    def _read_position(self) -> Position | None:
        terms = self.node.terms
        index = min(self.node.commit_index() or 0, self.node.stored_index())
        if self.node.identity is None or terms is None or not index:
            return None
        return Position(self.node.identity, index, lambda: self.node.terms is terms)

    def _take_sample(self, position: Position, own_index: StoredIndex | None) -> Sample | None:
        voters = {
            member.name for member in (self.node.probe.members if self.node.probe else ()) if member.role == "voter"
        }
        reports = [
            report
            for report in filter(None, (own_index, *self.peers.stored_indexes()))
            if report.epoch == position.identity.epoch
        ]
        until = newest_until(position.log_index, voters, reports)
        if until is None:
            return None
        now = time.time()
        return Sample(position.log_index, now, now - (time.clock_gettime(time.CLOCK_BOOTTIME) - until))


def newest_until(index: int, voters: Collection[str], reports: Collection[StoredIndex]) -> float | None:
    """Return the last time at which nothing beyond `index` was committed, or None if the reports prove no such time."""
    times = {report.name: report.asked_at for report in reports if report.name in voters and report.log_index <= index}
    needed = quorum(len(voters))
    return sorted(times.values())[-needed] if len(times) >= needed else None
