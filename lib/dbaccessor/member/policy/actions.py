"""The actions that `member.policy.decide` can return, each with its reason in one English sentence."""

from __future__ import annotations

from dataclasses import dataclass

from dbaccessor.state.identity import Epoch


@dataclass(frozen=True)
class Wait:
    """Do nothing now. The status lists this wait under `topic`. `remedy` is what an operator can do, "" for nothing."""

    topic: str
    reason: str
    remedy: str = ""


@dataclass(frozen=True)
class Serve:
    """The node runs: leave it running. `notice` is a problem that an operator should see anyway.

    With `is_split`, another listed member has a second history of the cluster, so this one must not count as ready.
    """

    reason: str
    notice: Wait | None = None
    is_split: bool = False


@dataclass(frozen=True)
class Inquire:
    """Ask the other members whether this node may announce its tentative epoch, and act on their answers."""

    reason: str


@dataclass(frozen=True)
class Bootstrap:
    """Create the cluster, with this node as its only member."""

    reason: str


@dataclass(frozen=True)
class Start:
    """Start the node on the data that it has."""

    reason: str


@dataclass(frozen=True)
class Join:
    """Become a member of the running cluster through its leader (a raft name).

    `anew`: a copy of the leader's data replaces the data of this node, which is too far behind. The leader
    must first prove that the cluster does not need this node.
    """

    leader: str
    reason: str
    anew: bool = False


@dataclass(frozen=True)
class PutAside:
    """Stop the node, move its data away unharmed, and forget the identity.

    `leader` is set if the cluster may still need the data. That node must first prove that it does not.
    """

    reason: str
    leader: str = ""


@dataclass(frozen=True)
class Forget:
    """Discard this node's identity, as its data is gone. When it rejoins, its old Dqlite id leaves the cluster.

    `leader` must first prove that the cluster does not need this node.
    """

    reason: str
    leader: str


@dataclass(frozen=True)
class Supersede:
    """A forced reconfiguration has begun a newer `epoch`. Save it to disk, close all connections, and stop the node."""

    epoch: Epoch
    reason: str


@dataclass(frozen=True)
class Reconfigure:
    """Make this node the only member. `dropping` has the raft names of the members that are left behind.

    If an operator ordered this, `gives_up` says in a sentence which writes are lost as well, "" for none. With
    `new_id`, the node becomes a cluster of its own, which supersedes no other.
    """

    dropping: tuple[str, ...]
    reason: str
    gives_up: str = ""
    new_id: bool = False


Action = Wait | Serve | Inquire | Bootstrap | Start | Join | PutAside | Forget | Supersede | Reconfigure
