"""This node's identity and its knowledge of other members: the values that `state.store` persists. No I/O."""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterable

import msgspec

from dbaccessor.dqlite.raft.entries import LastEntry
from dbaccessor.epoch import Epoch as Epoch
from dbaccessor.support import decoding, natural_order

SCHEMA = 1
# The schema of members.json once the node has read a part of a transaction (`dbaccessor.member.transaction_limit`).
PARTS_SCHEMA = 2
_NODE_NAME = re.compile(r"(?:controller-)?(.+)-(\d+)", re.DOTALL)


def new_epoch(number: int, cluster_id: str = "") -> Epoch:
    """Return a new epoch of the cluster with this id. Without an id, the epoch begins a new cluster."""
    if number == 1 and not cluster_id:
        return Epoch(number, secrets.token_hex(8))
    return Epoch(number, f"{cluster_id or secrets.token_hex(8)}-{secrets.token_hex(8)}")


class Tentative(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """Marks an epoch that its member has not announced (`dbaccessor.member.policy.tentative_epoch`).

    `is_forced` is true if the command was run with `--force`. `objection` is why the epoch was permanently withdrawn,
    or "". `first_number` is the epoch number of the first restore, if the same backup was restored again before it was
    used.
    """

    is_forced: bool = False
    objection: str = ""
    first_number: int | None = None


class Identity(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """The content of identity.json: which node this is, in which cluster and epoch.

    `state` is "joining" until the leader has confirmed the membership, then "member", and "left" after leaving.
    """

    cluster_uuid: str
    controller_id: str
    dqlite_id: int
    epoch: Epoch
    state: str = "joining"
    fingerprint: str = ""
    superseded: Epoch | None = None
    log_ended_at: int = 0  # The index at which the log ended when this node was last forced to be the only member.
    tentative: Tentative | None = None
    backup: str = ""  # The digest of the backup that this node's epoch started from.
    adopted: bool = False  # Whether this node's data was restored or recovered from another cluster.
    claimed_by: str = ""  # A member of another cluster that has called this node as one of its own.
    schema: int = SCHEMA

    @property
    def name(self) -> str:
        return node_name(self.controller_id, self.dqlite_id)


class Known(msgspec.Struct, frozen=True, rename="kebab"):
    """One member that this node has heard of: its raft name, and its last address ("" if it was never known).

    `dropped`: a forced reconfiguration left this member behind. This node contacts it until it knows the new epoch.
    """

    controller_id: str
    name: str
    address: str = ""
    role: str = ""
    dropped: bool = False


class Move(msgspec.Struct, frozen=True):
    """A member that responds at `address`, although controller.conf lists it at `listed`."""

    listed: str
    address: str


class Restarts(msgspec.Struct, frozen=True):
    """The restarts of the whole cluster in one epoch (`dbaccessor.dqlite.raft.restarts`)."""

    epoch: Epoch
    entries: tuple[LastEntry, ...]


class Members(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """What this node remembers about all members.

    - `generation` is the highest generation of controller.conf that this node accepted.
    - `recorded` is the highest generation that another member wrote into the database when it joined. `recorded_by` has
      the controllers that wrote this number, () if they are unknown.
    - `role` is the last role of the current identity, "" if it never had one.
    - `closed` is the last index in the raft log's closed segment files, kept to detect later that a file is missing.
    - `addresses` has the last known address for each controller id, also from old configurations.
    - `held` has the clusters whose data or identity this controller once had and gave up. The controller never
      bootstraps these clusters again.
    - `foreign` are the listed controllers whose last response showed the data of another cluster with the same name.
    - `unheard` are the controllers that were added to the list while this node had data, and have not responded since.
    - `moved` has the controllers that this node has followed to another address.
    - `aliases` has the real id of each controller that is listed with its address in place of its id.
    - `sends_parts` is true if every member was last seen with a version that reads transactions in parts.
    """

    generation: int = 0
    recorded: int = 0
    recorded_by: tuple[str, ...] = ()
    role: str = ""
    closed: int = 0
    known: tuple[Known, ...] = ()
    addresses: dict[str, str] = {}
    held: tuple[str, ...] = ()
    foreign: tuple[str, ...] = ()
    unheard: tuple[str, ...] = ()
    moved: dict[str, Move] = {}
    aliases: dict[str, str] = {}
    restarts: Restarts | None = None
    sends_parts: bool = False
    schema: int = SCHEMA


class Journal(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """A change in progress. `operation` is "bootstrap", "reconfigure", "recover" or "restore".

    The members left behind are in `dropping` for "reconfigure", and in `left` for all other operations. `replaced` is
    the identity of the old data.
    """

    operation: str
    dqlite_id: int
    epoch: Epoch
    dropping: tuple[str, ...] = ()
    left: tuple[Known, ...] = ()
    replaced: Identity | None = None
    schema: int = SCHEMA


class DbState(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """A report for the charm's unit databag. It is not rewritten if only `last_index` or `last_term` has changed."""

    cluster_uuid: str
    epoch: Epoch
    controller_id: str
    role: str
    voters: tuple[str, ...]
    last_index: int
    last_term: int = 0

    @classmethod
    def parse(cls, text: str) -> DbState | None:
        """Return the report in a databag's value; None if it is empty or invalid, which must not fail a hook."""
        try:
            state = decoding.from_json(text, cls)
        except msgspec.DecodeError:
            return None
        return state if state.cluster_uuid else None

    def same_cluster_shape(self, other: DbState | None) -> bool:
        """Return whether the two reports are equal, ignoring the position in the log."""
        return other is not None and self == msgspec.structs.replace(
            other, last_index=self.last_index, last_term=self.last_term
        )


def node_name(controller_id: str, dqlite_id: int) -> str:
    """Return a node's raft name, which raft uses as its address. It has no IP address, so a member can move."""
    return f"controller-{controller_id}-{dqlite_id}"


def controller_of(name: str) -> str:
    """Return the controller id in a raft name, or `name` itself if it is not a raft name."""
    match = _NODE_NAME.fullmatch(name)
    return match[1] if match else name


def dqlite_id_of(name: str) -> int:
    """Return the Dqlite id in a raft name, or 0 if `name` is not a raft name."""
    match = _NODE_NAME.fullmatch(name)
    return int(match[2]) if match else 0


def merge_known(old: Iterable[Known], new: Iterable[Known]) -> tuple[Known, ...]:
    """Merge both lists by raft name. An entry in `new` wins, but keeps the address from `old` if it has none."""
    merged = {k.name: k for k in old}
    for entry in new:
        before = merged.get(entry.name)
        if before is not None and not entry.address:
            entry = msgspec.structs.replace(entry, address=before.address)
        merged[entry.name] = entry
    return tuple(merged[name] for name in natural_order.sort(merged))
