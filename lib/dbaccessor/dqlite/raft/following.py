"""Follows what leaders send to the local node."""

from __future__ import annotations

from dbaccessor.dqlite.raft.protocol import INSTALL_SNAPSHOT, Message


class Following:
    """Covers one run of the node. The proxy's thread updates this object, and any thread may read it.

    `offered` is the index of the last snapshot that a leader has begun to send, 0 for none.
    """

    def __init__(self) -> None:
        self.offered = 0

    def record_received(self, message: Message) -> None:
        if message.kind == INSTALL_SNAPSHOT:
            self.offered = message.words[1]
