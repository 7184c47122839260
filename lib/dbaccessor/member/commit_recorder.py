"""Keeps the record of the node's commit index (`dbaccessor.state.commit_record`) up to date."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass
from pathlib import Path

from dbaccessor.member.node_manager import NodeManager
from dbaccessor.state import commit_record
from dbaccessor.support import ticks

_PERIOD_SECONDS = 0.5


@dataclass(frozen=True)
class CommitRecorder:
    """Saves the commit index in the background whenever it has changed, so that no commit waits for the record."""

    state_dir: Path
    node: NodeManager

    async def run(self) -> None:
        saved_index = None
        while True:
            await ticks.next_tick(_PERIOD_SECONDS)
            index = self.node.commit_index()
            identity = self.node.identity
            if identity is not None and index is not None and index != saved_index:
                with contextlib.suppress(RuntimeError):  # No thread is available. The next round tries again.
                    if await asyncio.to_thread(commit_record.save, self.state_dir, identity, index):
                        saved_index = index
