"""The first frame of every connection between controllers, which identifies the caller, the target and the purpose.

A frame is the four bytes `HAC1`, a 32-bit little-endian length, and that many bytes of JSON. Whatever the purpose, the
caller first sends a Hello and receives an Answer. Even a refusal contains its sender's identity and epoch, so both
sides learn about each other. Dqlite's own bytes follow the Answer. TLS protects the whole connection
(`dbaccessor.network.tls.tls_contexts`). The controller id in the Hello must match the caller's certificate.

| purpose | what follows the Answer |
|---|---|
| identity | another Hello, or nothing. Every controller may ask, even if it is no longer a member |
| raft, client | Dqlite's wire protocol, if the cluster UUID, the epoch and the dialled name agree |
| terms | one-byte requests, and a response to each (`dbaccessor.network.raft_terms`), under the same conditions |
| read-index | the same, with the responses of `dbaccessor.dqlite.raft.read_index` |
| copy | the node's snapshot and log (`dbaccessor.dqlite.workarounds.data_copy`), under the same conditions |
| membership | one Outcome, when the MembershipRequest in the Hello is done |
| drain | one byte, when the open transactions have finished (`dbaccessor.member.proxy.drain`) |
| program | the caller sends a Program, and receives one-byte reports (`dbaccessor.member.proxy.busy_programs`) |
| backup | a leaving unit sends one of its backup files, which the proxy passes to `Proxy.receive_backup` |

Any other purpose is refused (`dbaccessor.member.proxy.admission`), so a newer version must still work if an older
version refuses a new purpose.
"""

from __future__ import annotations

import struct
from typing import Final, Literal, get_args

import msgspec

from dbaccessor.conf import Changes
from dbaccessor.dqlite.local_node import MemberFact
from dbaccessor.dqlite.raft.entries import Entry, LastEntry
from dbaccessor.network.processes import Process
from dbaccessor.network.tls.tls_contexts import Peer
from dbaccessor.state.identity import Epoch, controller_of
from dbaccessor.status import DatabaseSize, Stall, Workers
from dbaccessor.support import decoding
from dbaccessor.support.write_locks import Origin, WriteLock

MAGIC = b"HAC1"
HEADER = struct.Struct("<4sI")
# The first byte of a TLS connection.
HANDSHAKE = b"\x16"
# The largest frame accepted, in bytes. Ours stay below it: with a hundred members, an Answer is about 10 kB.
MAX_FRAME = 256 * 1024

Purpose = Literal[
    "identity", "raft", "client", "terms", "read-index", "copy", "membership", "drain", "program", "backup"
]
PURPOSES: Final = frozenset(get_args(Purpose))
CLIENT_PURPOSES: Final = ("client", "terms", "read-index")


class BadFrame(ConnectionError):
    """The other side does not speak this protocol."""


class WrongPeer(ConnectionError):
    """The other side's certificate belongs to a different controller than expected."""


class MembershipRequest(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """A node's request to the leader's worker: to become a member ("join"), or to stop being one ("leave")."""

    operation: Literal["join", "leave"]
    controller_id: str
    dqlite_id: int
    name: str
    address: str = ""
    generation: int = 0


class Program(msgspec.Struct, frozen=True):
    """A client's process, and the raft name of the member on its machine."""

    member: str
    process: Process


class Hello(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """The caller's message. `target` is the raft name of the node to reach, "" if the caller does not know it yet.

    A caller of another version may send a `purpose` that this version does not know. `entry` is the index of the log
    entry that the Answer must describe, or 0. `absence` announces that the caller is about to stop
    (`dbaccessor.status.Absence`). `program` is set by a client that has a member on its machine. `is_extra` means that
    the caller can do without this connection (`dbaccessor.client.write_window`). `version` is the caller's release;
    a caller that is too old, or sends none, may only poll. The remaining fields are as in an Answer.
    """

    purpose: str
    cluster_uuid: str = ""
    epoch: Epoch | None = None
    controller_id: str = ""
    dqlite_id: int = 0
    target: str = ""
    request: MembershipRequest | None = None
    entry: int = 0
    is_extra: bool = False
    absence: str = ""
    program: Program | None = None
    origin: Origin | None = None  # Set if the purpose is "client".
    address: str = ""
    process: str = ""
    dropped: tuple[str, ...] = ()
    changes: Changes | None = None
    version: str = ""
    restarts: tuple[LastEntry, ...] = ()  # Set if the purpose is "raft".


class RolesReport(msgspec.Struct, frozen=True, rename="kebab"):
    """State that only the leader knows. See `RoleManager` and `HealthWatch` in `dbaccessor.dqlite.roles`."""

    lagging: frozenset[int] = frozenset()
    pending: str = ""
    left_behind: frozenset[int] = frozenset()
    lags: tuple[tuple[int, int], ...] = ()
    refusing: frozenset[int] = frozenset()


class Sighting(msgspec.Struct, frozen=True, rename="kebab"):
    """The address that a controller uses for another member, and the process that responds there ("" if none)."""

    controller_id: str
    address: str
    process: str = ""


class Room(msgspec.Struct, frozen=True, rename="kebab"):
    """A member's free memory and disk space. A figure is None if it is unknown."""

    memory_bytes: int | None = None
    disk_bytes: int | None = None


class Answer(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """The response to a Hello: the identity of the responding controller, and the state of its node.

    - `reason`, `code`: why a member was refused, for people and for programs (`dbaccessor.member.proxy.admission`).
    - `leader`: the raft name of the leader that the node is in contact with, or "". A voter learns this name from raft.
      A stand-by or a spare learns it from the leader's own Answer.
    - `members`: the members that the node's own log lists. A spare has no log, so its list is empty.
    - `ailing`: why a running node is unhealthy, such as a full disk, or "".
    - `retiring`: true if the node is about to stop or to leave. The leader then gives its vote to another member.
    - `roles`: what the node knows about the members while it leads.
    - `last_term`, `last_index`: where the node's log ends. Both are 0 at first. They are set when the node has been
      stopped, or has had no leader, for the hold time (`Timing.hold_seconds`). If the log of a stopped node cannot be
      read completely, they stay 0.
    - `empty`: true if, after the hold time, the node has no log entry and no vote, like a spare.
    - `copied`: true if the data directory is a copy. Its node does not start in this epoch, so it does not vote.
    - `gave_up_data`: true if the controller has no identity, and its disk records that it once had this cluster's data.
    - `dropped`: the raft names of the members that this epoch has dropped, and that may not know it yet.
    - `log_end_without_leader`: where a running node's log ends, if it has lost contact with its leader; otherwise None.
    - `address`: the address that the controller considers its own.
    - `process`, `sightings`, `barred`: the random token of this process, the members that it lists, and the processes
      that it refuses (`dbaccessor.member.address_watch`).
    - `changes`: the members that commands have added or removed; None if the controller does not follow commands.
    - `entry`: the entry that the Hello asks for (`dbaccessor.dqlite.raft.log_comparison`).
    - `restarts`: where the log continued after each restart of the whole cluster (`dbaccessor.dqlite.raft.restarts`).
    - `lost_writes`: a directory under aside/ with acknowledged writes that the cluster lacks, or "".
    - `tentative_epoch`: the epoch that the controller wants to announce (`dbaccessor.member.policy.tentative_epoch`).
    - `backup`: the digest of the backup from which the controller started its epoch, or "".
    - `had_leader`: true if the node has had a leader within the last ten seconds.
    - `nearly_full`: the databases that are close to their limits (`dbaccessor.member.database_sizes`).
    - `free_pages`: the databases with the most free pages.
    - `being_replaced`: the databases whose programs wait for an import (`dbaccessor.backup.replacement`).
    - `stored_index`: the last index on the node's disk at this moment, or 0 (`dbaccessor.member.history.recorder`).
    - `history_since`: the oldest time in the member's data history, or "".
    - `room`, `sends_parts`, `has_parts`: the room for a large transaction, whether the member would send one in parts,
      and whether its log has had such parts (`dbaccessor.member.transaction_limit`).
    - `version`: the release (`dbaccessor.network.peer_version`).
    - `can_shrink`: true while the node runs, because 0.11.0 refuses to work with a node without it.
    - `stall`: set while commits have stalled (`dbaccessor.member.stall_watch`). `local_stall` is this node's own,
      unconfirmed view.
    """

    accepted: bool
    reason: str = ""
    code: str = ""
    controller_id: str = ""
    cluster_uuid: str = ""
    epoch: Epoch | None = None
    dqlite_id: int = 0
    name: str = ""
    holds_data: bool = False
    running: bool = False
    leading: bool = False
    leader: str = ""
    superseded: Epoch | None = None
    generation: int = 0
    members: tuple[MemberFact, ...] = ()
    last_term: int = 0
    last_index: int = 0
    empty: bool = False
    ailing: str = ""
    retiring: bool = False
    failure_domain: str = ""
    roles: RolesReport | None = None
    copied: bool = False
    gave_up_data: bool = False
    dropped: tuple[str, ...] = ()
    version: str = ""
    workers: Workers = Workers()
    nearly_full: tuple[DatabaseSize, ...] = ()
    free_pages: tuple[DatabaseSize, ...] = ()
    being_replaced: tuple[str, ...] = ()
    stored_index: int = 0
    history_since: str = ""
    room: Room | None = None
    sends_parts: bool = False
    has_parts: bool = False
    can_shrink: bool = False
    # In the JSON, this field is still called "bereft-at", because 0.11.0 knows only that name.
    log_end_without_leader: LastEntry | None = msgspec.field(default=None, name="bereft-at")
    entry: Entry | None = None
    restarts: tuple[LastEntry, ...] = ()
    lost_writes: str = ""
    changes: Changes | None = None
    address: str = ""
    process: str = ""
    sightings: tuple[Sighting, ...] = ()
    barred: tuple[str, ...] = ()
    tentative_epoch: Epoch | None = None
    backup: str = ""
    had_leader: bool = False
    stall: Stall | None = None
    local_stall: Stall | None = None
    # The locks on this node, and this member's locks for jobs (`dbaccessor.member.proxy.lock_holders`).
    write_locks: tuple[WriteLock, ...] = ()
    job_locks: tuple[WriteLock, ...] = ()


class Outcome(msgspec.Struct, frozen=True):
    """The result of a membership request. If `done` is false, the request can safely be repeated."""

    done: bool
    reason: str


def encode(frame: Hello | Answer | Outcome | Program) -> bytes:
    body = msgspec.json.encode(frame)
    return HEADER.pack(MAGIC, len(body)) + body


def body_length(header: bytes) -> int:
    """Return the length of the body that follows this header. Raises BadFrame."""
    magic, length = HEADER.unpack(header)
    if magic[:1] == HANDSHAKE:
        raise BadFrame("the peer uses TLS, but TLS is off here")
    if magic != MAGIC:
        raise BadFrame("the peer did not send a valid preamble")
    if length > MAX_FRAME:
        raise BadFrame(f"a preamble of {length} bytes is too long")
    return int(length)


def decode[T: (Hello, Answer, Outcome, Program)](kind: type[T], body: bytes) -> T:
    """Parse the JSON body of a frame as a `kind`. Raises BadFrame."""
    try:
        return decoding.from_json(body, kind)
    except msgspec.DecodeError as error:
        raise BadFrame(f"cannot read the preamble: {error}") from error


def check_peer(peer: Peer, controller_id: str) -> None:
    if peer.controller_id != controller_id:
        raise WrongPeer(f"it presented the certificate of {peer}, but member {controller_id} was expected")


def newer_epoch(own: Epoch | None, other: Epoch | None) -> bool:
    """Return whether `other` has a higher number than `own`. Epochs with the same number are unordered."""
    return own is not None and other is not None and other.number > own.number


def is_expelled(controller_id: str, answer: Answer) -> bool:
    """Return whether `answer` is a leader's refusal of a controller that has left and is no longer a member."""
    has_left = answer.code == "lost"
    return has_left and answer.leading and all(controller_of(m.name) != controller_id for m in answer.members)
