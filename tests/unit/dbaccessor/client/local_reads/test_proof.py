"""The proof of local reads, checked on a randomised model of Raft with concurrent reads on the leader."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import pytest

from models.raft_model import Entry, read
from models.replica_model import ReplicaWorld, read_locally


def verdicts(seeds: Iterable[int], leaves_out: str = "") -> Iterator[tuple[str, bool]]:
    """Yield for each read its kind, and whether it saw all that was acknowledged or shown before it began."""
    for seed in seeds:
        world = ReplicaWorld(seed, leaves_out=leaves_out)
        readers: list[tuple[str, Iterator[bool | None]]] = []
        for _ in range(600):
            world.happen()
            if (leaders := [member for member in world.members if member.state == "leader"]) and len(readers) < 12:
                leader, own = world.random.choice(leaders), world.random.choice(world.members)
                is_local = sum(kind == "local" for kind, _ in readers) < 8
                readers.append(
                    ("local", read_locally(world, own, leader)) if is_local else ("leader", read(world, leader))
                )
            for kind, reader in readers[:]:
                if (said := next(reader, "over")) == "over":
                    readers.remove((kind, reader))
                elif said is not None:
                    yield kind, bool(said)


def is_sound(seed: int, leaves_out: str) -> bool:
    return all(is_fresh for _, is_fresh in verdicts([seed], leaves_out))


@pytest.mark.properties
def test_local_and_leader_reads_see_all_that_was_acknowledged_or_shown(tries: int):
    found = list(verdicts(range(tries)))

    assert {kind for kind, _ in found} == {"local", "leader"}
    assert len(found) > 10 * tries
    assert all(is_fresh for _, is_fresh in found)


# A step of the proof, and the first world in which a read without it is too old, or shows what a later one lacks.
STEPS = {
    "waiting for the replica": 0,
    "the voters' terms": 14,
    "asking again": 106,
    "the member's own term": 30,
    "log matching": 0,
    "matching before reading": 127,
    "the leader's own disk": 5,
    "the log's end beside the commit index": 46,
}


@pytest.mark.parametrize("leaves_out", STEPS)
def test_model_finds_a_stale_read_without_each_step(leaves_out: str):
    assert not is_sound(STEPS[leaves_out], leaves_out), "after a change of the model, the next test finds the seed"


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("leaves_out", STEPS)
def test_each_step_lists_the_first_seed_that_needs_it(leaves_out: str):
    assert next(seed for seed in range(5000) if not is_sound(seed, leaves_out)) == STEPS[leaves_out]


def test_with_one_member_down_a_read_shows_a_write_as_soon_as_the_leader_has_stored_it():
    world = ReplicaWorld(0, voters=3)
    leader, own, *_ = world.members
    leader.state, leader.term = "leader", 2
    world.replicate(leader, Entry(2), own)
    world.store(leader)
    world.replicate(leader, Entry(2, write=1), own)
    world.take_all(leader)
    list(world.advance(own, 2, leader.commit))

    assert True in read_locally(world, own, leader)
    assert own.replica[-1].write is None
    world.store(leader)
    assert True in read_locally(world, own, leader)
    assert own.replica[-1].write == 1
