"""Decides how large a transaction may be, and whether the node may replicate one in parts.

Members of 0.11.0 cannot read parts. The leader sends none until every member has been seen with a later version. A node
that has read a part raises the schema of members.json, which keeps that version out of its directory, and its proxy
refuses such members (`dbaccessor.member.proxy.admission`). Until then, a member can still go back.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from dbaccessor.dqlite import native
from dbaccessor.dqlite.protocol.wire import Role
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.known_members import KnownMembers
from dbaccessor.member.node_manager import NodeManager
from dbaccessor.network.handshake import Room
from dbaccessor.state.disk_health import Disk
from dbaccessor.state.identity import PARTS_SCHEMA, controller_of
from dbaccessor.support import compatible_versions, free_memory

# Each change of a member's response wakes its peers, so the figures in it are coarse.
_STEP_BYTES: Final = 8 << 20


@dataclass
class TransactionLimit:
    """Applies the limit to the local node. `room` is what to report to the others. Use it on the worker's loop."""

    node: NodeManager
    known: KnownMembers
    disk: Disk
    room: Room | None = None

    def poll(self, view: ClusterView) -> None:
        if view.identity is None or view.probe is None:
            return
        if self.node.has_read_parts():
            self.known.save(schema=PARTS_SCHEMA)
        members = self.known.members
        sends_parts = members.schema >= PARTS_SCHEMA or can_send_parts(view, members.sends_parts)
        self.known.save(sends_parts=sends_parts)

        own_room = Room(free_memory.measure(), self.disk.free_bytes)
        self.room = Room(_coarsen(own_room.memory_bytes), _coarsen(own_room.disk_bytes))
        rooms = rooms_of(view) | {view.identity.controller_id: own_room}
        size_limits.is_alone = len(view.probe.members) == 1
        size_limits.commit_bytes, size_limits.commit_reason = size_limits.for_commit(
            alone=size_limits.is_alone,
            sends_parts=sends_parts,
            free_memory={member: room.memory_bytes for member, room in rooms.items() if room.memory_bytes is not None},
            free_disk={member: room.disk_bytes for member, room in rooms.items() if room.disk_bytes is not None},
        )
        self.node.set_split_bytes(size_limits.for_split(sends_parts=sends_parts))
        native.load().guards.apply_limits()


def can_send_parts(view: ClusterView, could_before: bool) -> bool:
    """Return whether every member understands parts. A member that is down counts as it was last seen, by anyone."""
    if view.identity is None:
        return could_before
    other_ids = {member.dqlite_id for member in view.members} - {view.identity.dqlite_id}
    answers = [view.running[dqlite_id] for dqlite_id in other_ids & view.alive]
    if not all(compatible_versions.reads_parts(answer.version) for answer in answers):
        return False
    has_seen_all = bool(view.members) and len(answers) == len(other_ids)
    return could_before or has_seen_all or any(answer.sends_parts for answer in answers)


def rooms_of(view: ClusterView) -> dict[str, Room]:
    """Return the room of each member that stores new commits, by id. One that has already failed limits nothing."""
    answers = ((member, view.running.get(member.dqlite_id)) for member in view.members if member.role is not Role.SPARE)
    return {
        controller_of(member.name): answer.room
        for member, answer in answers
        if answer is not None and answer.room is not None and not answer.ailing
    }


def _coarsen(size_bytes: int | None) -> int | None:
    if size_bytes is None:
        return None
    return min(size_bytes // _STEP_BYTES * _STEP_BYTES, size_limits.MEMORY_COPIES * size_limits.MAX_COMMIT_BYTES)
