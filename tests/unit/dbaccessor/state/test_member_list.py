"""The precedence table, and invariants that hold for every list in seeded sequences of restarts."""

from __future__ import annotations

import random
from collections.abc import Iterator

import pytest

from dbaccessor.conf import Change, Changes, ControllerConf
from dbaccessor.state import member_list
from dbaccessor.state.identity import Known, Members
from dbaccessor.state.member_list import Arguments, MemberList, Stored

ADDRESSES = {member: f"127.0.0.{n}" for n, member in enumerate("abcde", 1)}
A, B, C, *_ = ADDRESSES.values()
ADDED = Changes("id", {"b": Change(1, B)})
REMOVED = Changes("id", {"b": Change(1, B, removed=True)})

Start = tuple[Arguments, Stored, MemberList]


def arguments(others=(), **more) -> Arguments:
    return Arguments(local_id="a", listed_id="a", members={"a": A, **dict(others)}, **more)


def stored(others=(), nodes=(), **keys) -> Stored:
    written = ControllerConf(controller_id="a", generation=1, db_bind_addresses={"a": A, **dict(others)}, **keys)
    return Stored(written, Members(known=tuple(Known(i, f"controller-{i}-1") for i in nodes)), None)


@pytest.mark.parametrize(
    ("given", "old", "fields"),
    [
        pytest.param(arguments({"b": B}, news=REMOVED), stored(), {"departed"}, id="1 over 2"),
        pytest.param(arguments({"b": B}, departed=["b"]), stored(), {"addresses"}, id="2 over 3"),
        pytest.param(arguments(departed=["b"], news=ADDED), stored(), {"departed"}, id="3 over 4"),
        pytest.param(arguments(news=ADDED), stored(departed=("b",)), {"addresses"}, id="4 over 5"),
        pytest.param(arguments(), stored(departed=("b",), changes=ADDED), {"departed"}, id="4 departed since"),
        pytest.param(arguments(), stored(departed=("b",)), {"departed"}, id="5"),
        pytest.param(arguments(), stored({"b": B}), {"addresses", "kept"}, id="6"),
        pytest.param(arguments(nodeless=["b"]), stored({"b": B}), set(), id="6 without a node"),
        pytest.param(arguments({C: C}), stored({"b": B}, nodes="ab"), {"addresses", "kept"}, id="7"),
        pytest.param(arguments(), stored({"b": B}, nodes="ab"), {"missing"}, id="8"),
        pytest.param(MemberList(addresses={"a": A}), stored({"b": B}), {"missing"}, id="8 in-process"),
    ],
)
def test_first_matching_row_wins(given: Arguments | MemberList, old: Stored, fields: set[str]):
    listed = member_list.decide(given, old)

    assert {name for name in ("addresses", "departed", "kept", "missing") if "b" in getattr(listed, name)} == fields


def restarts(rng: random.Random) -> Iterator[Start]:
    """Start member a with random arguments, each time on the last list that was accepted."""
    old = stored()
    for _ in range(5):
        others = {rng.choice([i, ADDRESSES[i]]): ADDRESSES[i] for i in rng.sample("bcde", rng.randint(0, 4))}
        commands = {i: Change(1, ADDRESSES[i], rng.random() < 0.5) for i in rng.sample("bcde", rng.randint(0, 2))}
        given = arguments(
            others,
            departed=rng.sample("bcde", rng.randint(0, 1)),
            news=rng.choice([None, Changes("id", commands)]),
            nodeless=rng.sample("bcde", 1),
        )
        listed = member_list.decide(given, old)
        yield given, old, listed
        if not listed.missing:
            nodes = [i for i in listed.addresses if rng.random() < 0.7]
            keys = {"departed": tuple(listed.departed), "changes": listed.changes, "kept": tuple(listed.kept)}
            old = stored(listed.addresses, nodes, **keys)


@pytest.fixture(scope="module")
def starts() -> list[Start]:
    return [start for seed in range(200) for start in restarts(random.Random(seed))]


def test_member_with_a_node_is_never_forgotten(starts: list[Start]):
    for _, old, listed in starts:
        assert {node.controller_id for node in old.learned.known} <= {
            *listed.addresses,
            *listed.departed,
            *listed.missing,
        }


def test_no_member_is_both_listed_and_departed(starts: list[Start]):
    for _, _, listed in starts:
        assert listed.departed.isdisjoint(listed.addresses)


def test_member_that_a_command_has_removed_has_departed(starts: list[Start]):
    for _, _, listed in starts:
        assert listed.changes is not None
        assert {i for i, change in listed.changes.members.items() if change.removed} <= listed.departed


def test_member_that_is_given_with_its_id_gets_no_other_address(starts: list[Start]):
    for given, _, listed in starts:
        for member in (given.members.keys() & ADDRESSES.keys()) - listed.departed:
            assert listed.addresses[member] == given.members[member]


def test_decided_list_passes_unchanged(starts: list[Start]):
    for _, old, listed in starts:
        assert member_list.decide(listed, old) == listed
