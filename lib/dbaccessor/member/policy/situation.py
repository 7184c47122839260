"""The input of `member.policy.decide`: configuration, disk, local node and peers, as frozen values."""

from __future__ import annotations

import math
from dataclasses import dataclass, field

from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.raft.disk_log import NO_ENTRY, LastEntry
from dbaccessor.member.policy import remedies
from dbaccessor.problems import phrases
from dbaccessor.state.identity import Epoch, Identity


@dataclass(frozen=True)
class Disk:
    """The contents of the state directory.

    - `marked_id`: the Dqlite id for which the data directory was created
    - `copied`: the data directory is not the one that was created for this identity, or has lost its marker
    - `last`: where the log of the stopped node ends; unknown until the node has been stopped for `View.hold_seconds`
    - `damage`: why libdqlite refused to start on the data, or what is missing from a copy
    - `past_cluster_uuids`: the clusters whose data this controller once had
    """

    identity: Identity | None = None
    marked_id: int | None = None
    has_files: bool = False
    copied: bool = False
    last: LastEntry = NO_ENTRY
    damage: str = ""
    past_cluster_uuids: tuple[str, ...] = ()


@dataclass(frozen=True)
class Running:
    """The state of the local node while it is running.

    - `answers`: it has just reported its leader and its members
    - `silent_seconds`: how long it has continuously reported no leader
    - `last`: where its log ends; known once the node has had no leader for `View.hold_seconds`
    - `removed_by`: the leader that has been reporting for `View.hold_seconds` that this node is not a member, or ""
    - `co_voter`: the other voter's raft name if this node's log lists it and exactly one other voter; otherwise ""
    - `out_of_reach`: the node is missing more of the leader's data than libdqlite can send
    """

    role: str = ""
    leader: str = ""
    silent_seconds: float = 0.0
    last: LastEntry = NO_ENTRY
    answers: bool = True
    removed_by: str = ""
    co_voter: str = ""
    out_of_reach: bool = False


@dataclass(frozen=True)
class Peer:
    """What is known about another controller.

    - `silent_seconds`: how long it has been continuously unreachable; None if it has never been polled
    - `holds_data`: None while it is not responding
    - `last`: where its log ends, whether or not its node is running; unknown (index 0) while it has a leader
    - `empty`: its node has no vote and no log entries: it is a spare, or the leader has not added it yet
    - `name`: its node's raft name
    - `votes`: whether it is a voter according to its own log; None if the log does not list it
    - `members`: the raft names of the members in its own log. Used only for the status text
    - `copied`: its data directory is a copy, so its node will not start in this epoch
    - `gave_up_data`: it has no identity, and its disk records that it gave up this cluster's data
    - `absence`: what it announced before going silent (`dbaccessor.status.Absence`). Used only for the status text
    - `distrusted`: it is running, but one side rejects the other's certificate. Used only for the status text
    - `last_epoch`: its epoch in this cluster before it went silent; None if it has provably stopped
    - `tentative_epoch`: the epoch that it intends to announce after a restore
    - `retiring`: it is about to stop or leave
    - `unchanged_seconds`: how long it has been silent, or has reported the same state and leader. Used only to delay
      advice
    - `version_problem`: why its running node must not be used (`dbaccessor.network.peer_version`), or ""
    """

    controller_id: str
    answers: bool = False
    silent_seconds: float | None = None
    holds_data: bool | None = None
    same_cluster: bool = False
    leader: str = ""
    epoch: Epoch | None = None
    superseded: Epoch | None = None
    running: bool = False
    last: LastEntry = NO_ENTRY
    empty: bool = False
    name: str = ""
    votes: bool | None = None
    copied: bool = False
    gave_up_data: bool = False
    absence: str = ""
    distrusted: bool = False
    last_epoch: Epoch | None = None
    tentative_epoch: Epoch | None = None
    retiring: bool = False
    unchanged_seconds: float = math.inf
    members: tuple[str, ...] = ()
    version_problem: str = ""


@dataclass(frozen=True)
class View:
    """The complete input to `decide`: the configuration, the disk, the local node and the peers."""

    conf: ControllerConf | None
    # What is wrong with the configuration file. This matters only if there has never been a valid file.
    conf_problem: str | None = None
    disk: Disk = field(default_factory=Disk)
    running: Running | None = None
    peers: tuple[Peer, ...] = ()
    # The raft names of all members of this epoch that this node has ever known, itself included.
    members: tuple[str, ...] = ()
    # Unknown controllers that have connected to this node and are in the same epoch.
    strangers: frozenset[str] = frozenset()
    # The listed controllers whose last response, however old, showed the data of another cluster with the same name.
    foreign: frozenset[str] = frozenset()
    # The controllers that were added to the list while this node had data, and have not responded since.
    unheard: frozenset[str] = frozenset()
    # The newest epoch of this cluster that any controller has reported, if it is newer than this node's.
    heard_epoch: Epoch | None = None
    # The highest generation of the configuration that another member recorded when it joined.
    recorded_generation: int = 0
    recorded_by: tuple[str, ...] = ()  # The controllers that recorded `recorded_generation`, () if unknown.
    peers_asked: bool = True  # Whether this process has polled every known member at least once.
    # False after a reboot, until a charm hook has run or the node has started (see `after_reboot`).
    may_start: bool = True
    # The raft names of all members, from the leader's list or, if no leader responds, from the stopped node's log. Used
    # while `may_start` is False, and for the status text.
    last_members: tuple[str, ...] = ()
    hold_seconds: float = 2.5

    def peer(self, controller_id: str) -> Peer:
        """Return what is known about a controller. One that has never been polled is reported as not responding."""
        return next((p for p in self.peers if p.controller_id == controller_id), Peer(controller_id))

    @property
    def noun(self) -> str:
        """Return the term for a member in this mode, for use in messages."""
        return phrases.for_mode(self.conf).noun

    def named(self, *controller_ids: str) -> str:
        """Format these controllers for use in a message."""
        return remedies.named(self.conf, controller_ids)

    @property
    def peers_with_data(self) -> list[Peer]:
        """Return the responding peers that hold this cluster's data."""
        return [p for p in self.peers if p.answers and p.same_cluster and p.holds_data]
