"""After a reboot without Juju: which members start, and that members of a superseded epoch never form a quorum."""

from __future__ import annotations

import dataclasses
import random
from collections.abc import Mapping

import msgspec
import pytest

from dbaccessor.dqlite import quorum
from dbaccessor.member.policy.actions import Start, Supersede, Wait
from dbaccessor.member.policy.decide import decide
from dbaccessor.member.policy.situation import Disk, View
from dbaccessor.state.identity import Identity, node_name
from samples.situations import E1, E1_OTHER, E2, GOOD, ME, NAMED, NAMES, UUID, blank, conf, member, silent

BOOTED = View(conf=conf(), disk=GOOD, members=NAMES, may_start=False, last_members=NAMES)


@pytest.mark.parametrize(
    ("change", "waits_for"),
    [
        ({"peers": (member("1"), member("2"))}, None),
        ({"peers": (member("1"), silent("2"))}, "controller 2"),
        ({"peers": (silent("1"), silent("2"))}, "controllers 1, 2"),
        ({"peers": (member("1"),)}, "controller 2"),
        ({"peers": (member("1"), blank("2"))}, "controller 2 (responding, but without data from this epoch)"),
        (
            {"peers": (member("1"), member("2", epoch=E1_OTHER))},
            "controller 2 (responding, but without data from this epoch)",
        ),
        # A hook has run, or the service does not start at boot.
        ({"peers": (silent("1"), silent("2")), "may_start": True}, None),
        # It is the only member: it went on alone, or was recovered, and the others have not joined again.
        ({"peers": (silent("1"), silent("2")), "last_members": NAMES[:1]}, None),
        # Controller 1 joined again, under another Dqlite id, while this node was away.
        ({"peers": (member("1", name="controller-1-999"), member("2"))}, None),
        # Controller 2 was removed and replaced. The leader or the log says so.
        ({"peers": (member("1"), silent("2"), member("3")), "last_members": (*NAMES[:2], "controller-3-103")}, None),
        # A spare has no log.
        ({"peers": (member("1"), silent("2")), "last_members": ()}, "controller 2"),
    ],
)
def test_start_after_reboot_needs_a_hook_or_all_members_answering(change: dict[str, object], waits_for: str | None):
    action = decide(dataclasses.replace(BOOTED, **change))  # type: ignore[arg-type]

    if waits_for is None:
        assert isinstance(action, Start)
    else:
        assert isinstance(action, Wait)
        assert "start hook" in action.reason
        assert action.reason.endswith(f" {waits_for}")
        assert "hactl recover" in action.remedy


def test_a_member_that_was_still_joining_waits_too():
    """It may have become a voter before the power went."""
    joining = dataclasses.replace(GOOD, identity=msgspec.structs.replace(ME, state="joining"))

    action = decide(dataclasses.replace(BOOTED, disk=joining, peers=(member("1"), silent("2"))))

    assert isinstance(action, Wait)
    assert action.topic == "start"


def test_newer_epoch_known_to_one_member_supersedes_after_reboot():
    peers = (member("1", superseded=E2), silent("2"))

    assert isinstance(decide(dataclasses.replace(BOOTED, peers=peers)), Supersede)


# Small clusters. Controllers join and leave them one by one, and the logs differ at the end.


@dataclasses.dataclass
class Cluster:
    """The changes of the members in one epoch: each is the role by controller, after that change.

    `logs` has how many changes are in each controller's log. The first `committed` ones are committed.
    """

    changes: list[Mapping[str, str]]
    logs: dict[str, int]
    committed: int

    def members(self, controller_id: str) -> Mapping[str, str]:
        """Return the members according to this controller's log."""
        return self.changes[self.logs[controller_id] - 1]

    def votes(self, controller_id: str) -> bool:
        return self.logs[controller_id] > 0 and self.members(controller_id).get(controller_id) == "voter"

    def can_elect(self, running: set[str]) -> bool:
        """Return whether these nodes can elect a leader, by raft's rules."""
        return any(self.is_electable(i, running) for i in running if self.votes(i))

    def is_electable(self, candidate: str, running: set[str]) -> bool:
        voters = _voters(self.members(candidate))
        votes = {i for i in running & voters if self.votes(i) and self.logs[i] <= self.logs[candidate]}
        return len(votes) >= quorum.quorum(len(voters))


def _voters(members: Mapping[str, str]) -> set[str]:
    return {i for i, role in members.items() if role == "voter"}


def _grown(rng: random.Random, *, torn: float = 0.1) -> Cluster:
    """Return a cluster after some changes. A leader makes one after the other, each when the last one is committed.

    `torn` is the probability that the power goes before another voter has a change.
    """
    cluster = Cluster([{"0": "voter"}], {"0": 1}, 1)
    for number in range(1, rng.randint(2, 12)):
        # Only a voter whose log has everything committed can be elected.
        leader = rng.choice([i for i in cluster.logs if cluster.votes(i) and cluster.logs[i] == len(cluster.changes)])
        before = cluster.changes[-1]
        after = dict(before)
        others = sorted(before.keys() - {leader})
        match rng.choice(("add", "add", "promote", "promote", "demote", "remove")):
            case "promote" if others:
                after[rng.choice(others)] = "voter"
            case "demote" if others:
                after[rng.choice(others)] = "spare"
            case "remove" if others:
                del after[rng.choice(others)]
            case _:
                after[str(number)] = "spare"
                cluster.logs[str(number)] = 0
        cluster.changes.append(after)
        voters = sorted(_voters(after) - {leader})
        reached = {leader, *rng.sample(voters, rng.randint(quorum.quorum(len(voters) + 1) - 1, len(voters)))}
        if rng.random() < torn:
            cluster.logs[leader] = len(cluster.changes)
            cluster.committed = len(cluster.changes) - (len(_voters(after)) > 1)
            return cluster
        reached |= {i for i, role in after.items() if role == "spare" and rng.random() < 0.7}
        cluster.logs.update(dict.fromkeys(reached, len(cluster.changes)))
        cluster.committed = len(cluster.changes)
    return cluster


def _started(cluster: Cluster, awake: set[str]) -> set[str]:
    """Return the awake controllers that start after a reboot without Juju. All awake controllers reach each other."""
    return {i for i in awake if isinstance(decide(_view(cluster, i, awake)), Start)}


def _view(cluster: Cluster, own: str, awake: set[str]) -> View:
    me = Identity(
        cluster_uuid=UUID, controller_id=own, dqlite_id=100 + int(own), epoch=E1, state="member", fingerprint="fs-1"
    )
    addresses = dict.fromkeys(cluster.logs, "10.0.0.1")
    members = cluster.members(own) if cluster.logs[own] else cluster.changes[-1]
    return View(
        conf=msgspec.structs.replace(NAMED, controller_id=own, db_bind_addresses=addresses),
        disk=Disk(identity=me, marked_id=me.dqlite_id, has_files=True),
        peers=tuple(member(i) if i in awake else silent(i) for i in cluster.logs if i != own),
        may_start=False,
        last_members=tuple(node_name(i, 100 + int(i)) for i in members),
    )


@pytest.mark.properties
def test_members_of_an_ended_epoch_never_elect_a_leader(tries: int):
    for seed in range(4 * tries):  # One in twelve needs the wait.
        rng = random.Random(seed)
        cluster = _grown(rng)
        alone = rng.choice([i for i in cluster.logs if cluster.votes(i) and cluster.logs[i] >= cluster.committed])
        awake = set(cluster.logs) - {alone}  # If one of these were away too, no more of them would start.

        assert not cluster.can_elect(_started(cluster, awake)), seed


@pytest.mark.properties
def test_start_rule_never_prevents_an_election_once_all_are_back(tries: int):
    """Removed members may never return. A node whose log still lists them starts when it hears of the leader."""
    for seed in range(4 * tries):
        cluster = _grown(random.Random(seed), torn=0)
        awake = set(cluster.changes[-1])

        assert cluster.can_elect(_started(cluster, awake)) == cluster.can_elect(awake), seed
