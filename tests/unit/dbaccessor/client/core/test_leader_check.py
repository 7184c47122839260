"""The proof that voters may be asked in parallel with a read, checked on a randomised model of Raft."""

from __future__ import annotations

import random
from collections.abc import Iterable, Iterator
from typing import Any

import pytest

from models.raft_model import READING, Entry, World, read


def verdicts(seeds: Iterable[int], leaves_out: str = "") -> Iterator[bool]:
    """Yield for each confirmed read whether it saw every write that was acknowledged before it began."""
    for seed in seeds:
        world = World(seed, leaves_out=leaves_out)
        readers: list[Iterator[bool | None]] = []
        for _ in range(600):
            world.happen()
            leaders = [server for server in world.servers if server.state == "leader"]
            if leaders and len(readers) < 4:
                readers.append(read(world, world.random.choice(leaders), leaves_out))
            for reader in readers[:]:
                said = next(reader, "over")
                if said is not None:
                    readers.remove(reader)
                    if said != "over":
                        yield bool(said)


@pytest.mark.properties
def test_confirmed_read_sees_every_earlier_acknowledged_write(tries: int):
    found = list(verdicts(range(4 * tries)))
    assert len(found) > 8 * tries
    assert all(found)


# A step of the proof, and the first world in which a read without it is too old.
STEPS = {
    "asking": 50,
    "asking again": 50,
    "acknowledgements": 23,
    "the voters of now": 272,
    "that it leads": 558,
    "waiting for its log": 13,
}


@pytest.mark.parametrize("leaves_out", STEPS)
def test_model_finds_a_stale_read_without_each_proof_step(leaves_out: str):
    assert not all(verdicts([STEPS[leaves_out]], leaves_out)), (
        "the seed may be another one after a change of the model: see the next test"
    )


@pytest.mark.long
@pytest.mark.parametrize("leaves_out", STEPS)
def test_each_proof_step_lists_the_first_seed_that_needs_it(leaves_out: str):
    assert next(seed for seed in range(3000) if not all(verdicts([seed], leaves_out))) == STEPS[leaves_out]


class Hasty(random.Random):
    """A fixed schedule: all voters are asked in order, each wait is the shortest, and the first or last task runs."""

    def __init__(self, chosen: int) -> None:
        super().__init__(0)
        self._chosen = chosen

    def random(self) -> float:
        return 0.0

    def randint(self, a: int, b: int) -> int:
        return a

    def choice(self, seq: Any) -> Any:
        return seq[self._chosen]


VOTERS_FIRST, LEADER_FIRST = 0, -1


@pytest.mark.parametrize(("leaves_out", "verdicts"), [("", []), ("that it leads", [False])])
def test_members_from_a_deposed_leader_confirm_no_read(leaves_out: str, verdicts: list[bool]):
    """One of five voters confirms, which is not enough. Of the three that a newer leader has left, it would be.

    A configuration counts as soon as it is in the log. The entries before it are applied once they are on disk.
    """
    world = World(0, voters=5)
    world.random = Hasty(VOTERS_FIRST)
    first, friend, second, third, fourth = world.servers
    world.elect(first, friend, second, third, fourth)
    world.commit(first, Entry(first.term, write=1), friend, second, third, fourth)
    world.elect(second, third, fourth)
    world.commit(second, Entry(second.term, write=2), third, fourth)
    reader = read(world, first, leaves_out)
    for _ in range(6):  # Four voters are asked, and the leader waits.
        assert next(reader) is None
    applied = first.commit
    for voters in ({0, 1, 2, 4}, {0, 1, 2}):
        world.commit(second, Entry(second.term, voters=frozenset(voters)), friend, fourth, first)
    first.commit = applied
    assert [said for said in reader if said is not None] == verdicts


class Working(Hasty):
    """A fixed schedule in which the leader's read takes a moment too."""

    def randint(self, a: int, b: int) -> int:
        return a + (b == READING)


def test_read_is_fresh_if_the_leader_steps_down_during_it():
    """Writes after the read has begun may be seen or not."""
    world = World(0, voters=3)
    world.random = Working(VOTERS_FIRST)
    first, second, third, *_ = world.servers
    world.elect(first, second, third)
    world.commit(first, Entry(first.term, write=1), second, third)
    reader = read(world, first)
    for _ in range(5):  # Two voters vouch, the leader tells the voters, finds that it leads, and reads.
        assert next(reader) is None
    world.elect(second, third)
    world.commit(second, Entry(second.term, write=2), third, first)
    assert first.state == "follower"
    assert [said for said in reader if said is not None] == [True]


@pytest.mark.parametrize(("leaves_out", "verdicts"), [("", []), ("a term of before", [False])])
def test_reelection_during_a_read_does_not_confirm_it(leaves_out: str, verdicts: list[bool]):
    world = World(0, voters=3)
    world.random = Hasty(LEADER_FIRST)
    first, second, third, *_ = world.servers
    world.elect(first, second, third)
    world.commit(first, Entry(first.term, write=1), second, third)
    world.elect(second, third)
    world.commit(second, Entry(second.term, write=2), third)
    reader = read(world, first, leaves_out)
    for _ in range(3):  # It tells the voters and reads, as it leads: for all that it knows.
        assert next(reader) is None
    world.commit(second, Entry(second.term, write=3), third, first)
    world.elect(first, second, third)
    world.commit(first, Entry(first.term, write=4), second, third)
    assert [said for said in reader if said is not None] == verdicts


@pytest.mark.parametrize(("leaves_out", "verdicts"), [("", []), ("the files", [False])])
def test_restarted_voter_confirms_no_term_below_its_stored_term(leaves_out: str, verdicts: list[bool]):
    world = World(0, voters=3)
    world.random = Hasty(VOTERS_FIRST)
    first, second, third, *_ = world.servers
    world.elect(first, second, third)
    world.commit(first, Entry(first.term, write=1), second, third)
    world.elect(second, third)
    world.commit(second, Entry(second.term, write=2), third)
    second.restart(leaves_out)
    reader = read(world, first, leaves_out)
    assert [said for said in reader if said is not None] == verdicts


@pytest.mark.parametrize(("leaves_out", "verdicts"), [("", []), ("three voters", [False])])
def test_parallel_confirmation_is_unsafe_with_two_voters(leaves_out: str, verdicts: list[bool]):
    world = World(0, voters=2)
    world.random = Hasty(VOTERS_FIRST)
    first, second, *_ = world.servers
    world.elect(first, second)
    world.commit(first, Entry(first.term, write=1), second)
    first.log.append(Entry(first.term, voters=frozenset({second.number})))
    world.deliver_entries(first, second)
    world.elect(second)
    world.commit(second, Entry(second.term, write=2))
    reader = read(world, first, leaves_out)
    assert [said for said in reader if said is not None] == verdicts
