"""The actions that `member.policy.decide` can return. Each carries a one-sentence reason."""

from __future__ import annotations

from dataclasses import dataclass

from dbaccessor.problems.problem import Problem
from dbaccessor.state.identity import Epoch


@dataclass(frozen=True)
class Wait:
    """Do nothing for now. The status lists the problem under `topic`."""

    topic: str
    problem: Problem

    @property
    def reason(self) -> str:
        return self.problem.text

    @property
    def remedy(self) -> str:
        return self.problem.remedy


@dataclass(frozen=True)
class Serve:
    """Leave the node running. `notice` is a problem to report to the operator anyway.

    `is_split` means that another listed member has a diverging history, so this one must not be reported as ready.
    """

    reason: str
    notice: Wait | None = None
    is_split: bool = False


@dataclass(frozen=True)
class Inquire:
    """Ask the other members whether this node may announce its tentative epoch, and act on their responses."""

    reason: str


@dataclass(frozen=True)
class Bootstrap:
    """Create the cluster, with this node as its only member."""

    reason: str


@dataclass(frozen=True)
class Start:
    """Start the node on its existing data."""

    reason: str


@dataclass(frozen=True)
class Join:
    """Join the running cluster through its leader, which is identified by its raft name.

    With `anew`, this node is too far behind, and its data is replaced with a copy of the leader's. The leader must
    first prove that the cluster does not need this node.
    """

    leader: str
    reason: str
    anew: bool = False


@dataclass(frozen=True)
class PutAside:
    """Stop the node, move its data to aside/ intact, and discard its identity.

    `leader` is set if the cluster may still need the data. That leader must first prove that it does not.
    """

    reason: str
    leader: str = ""


@dataclass(frozen=True)
class Forget:
    """Discard this node's identity because its data is gone. Its old Dqlite id is removed when it rejoins.

    `leader` must first prove that the cluster does not need this node.
    """

    reason: str
    leader: str


@dataclass(frozen=True)
class Supersede:
    """Record that a forced reconfiguration has started a newer `epoch`, close all connections, and stop the node."""

    epoch: Epoch
    reason: str


@dataclass(frozen=True)
class Reconfigure:
    """Make this node the only member. `dropping` lists the raft names of the members that are dropped.

    If an operator requested this, `gives_up` describes the writes that are also lost, or is "". With `new_id`, the node
    becomes a separate cluster and supersedes no other.
    """

    dropping: tuple[str, ...]
    reason: str
    gives_up: str = ""
    new_id: bool = False


type Action = Wait | Serve | Inquire | Bootstrap | Start | Join | PutAside | Forget | Supersede | Reconfigure
