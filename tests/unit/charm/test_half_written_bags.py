"""Half-written databags: Juju keeps the writes of a failed hook if controllerd asked for that hook."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Iterator, Mapping

import ops
import pytest
from ops import testing

import topology
from db_cluster import AppBag, UnitBag
from fakes.charm_machine import FOUNDED, Machine, app_bag, relation, state
from topology import Goal, Rendered, View

U0, U1, U2 = (UnitBag(str(n), f"10.0.0.{n + 4}") for n in range(3))
MEMBER = json.dumps(
    {
        "cluster-uuid": "u-1",
        "epoch": {"number": 1, "tag": "9f"},
        "controller-id": "0",
        "role": "voter",
        "last-index": 17,
        "voters": ["0", "1"],
    }
)
FOUNDING = dataclasses.replace(FOUNDED, bootstrapped=False)
TOLD = dataclasses.replace(U0, db_state=MEMBER)


def lead(app: AppBag, *bags: UnitBag) -> AppBag:
    units = {f"control/{bag.controller_id}": bag for bag in bags}
    return topology.propose(View(app, units, Goal(frozenset(units)), Rendered()), lambda: "u-new").app


CHANGES = {
    "the first map": (AppBag(), [U0, U1]),
    "a unit joins": (FOUNDED, [TOLD, U1, U2]),
    "a unit has departed": (FOUNDED, [TOLD]),
    "an address went to another unit": (FOUNDED, [TOLD, UnitBag("1"), UnitBag("2", U1.address)]),
    "the cluster exists": (FOUNDING, [TOLD, U1]),
    "the founder has departed": (FOUNDING, [U1, U2]),
    "all members have departed": (dataclasses.replace(FOUNDED, db_state=MEMBER), [U2]),
}


def halves(old: AppBag, new: AppBag) -> Iterator[AppBag]:
    """What a leader leaves behind that wrote one key after the other, and was stopped after each."""
    raw = old.dump()
    for key, value in new.dump().items():
        if raw[key] != value:
            raw[key] = value
            yield AppBag.parse(raw)


@pytest.mark.parametrize(("old", "bags"), CHANGES.values(), ids=CHANGES)
def test_next_leader_hook_completes_a_half_written_bag(old: AppBag, bags: list[UnitBag]):
    new = lead(old, *bags)

    assert new != old
    for half in halves(old, new):
        done = lead(half, *bags)
        assert dataclasses.replace(done, generation=new.generation) == new
        assert done.generation >= new.generation
        assert lead(done, *bags) == done


@pytest.mark.parametrize(("old", "bags"), CHANGES.values(), ids=CHANGES)
def test_no_controller_vanishes_from_a_half_written_map(old: AppBag, bags: list[UnitBag]):
    """A node that finds no other controller named may go on alone."""
    for half in halves(old, lead(old, *bags)):
        assert set(half.units) <= {*half.addresses, *half.unresolved, *half.departed}
        assert not set(half.departed) & {*half.addresses, *half.unresolved}


def test_each_bag_is_written_atomically(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    written: list[bool] = []
    commit = ops.RelationDataContent._commit

    def note(bag: ops.RelationDataContent, data: Mapping[str, str]) -> None:
        written.append(bag._is_app)
        commit(bag, data)

    monkeypatch.setattr(ops.RelationDataContent, "_commit", note)
    out = machine.run(machine.context.on.config_changed(), state(relation(), "10.0.0.4/24"))

    assert app_bag(out).addresses == {"0": "10.0.0.4"}
    assert written == [True, False]


@pytest.mark.parametrize("kept", ["the application's", "the unit's"])
def test_bootstrap_completes_when_only_one_bag_was_written(machine: Machine, kept: str):
    before = relation(None, None)
    whole = machine.run(machine.context.on.config_changed(), state(before, "10.0.0.4/24"))
    (after,) = whole.relations
    assert isinstance(after, testing.PeerRelation)
    if kept == "the unit's":
        half = dataclasses.replace(after, local_app_data=before.local_app_data)
    else:
        half = dataclasses.replace(after, local_unit_data=before.local_unit_data)

    out = machine.settle(machine.context.on.update_status(), dataclasses.replace(whole, relations={half}))

    assert app_bag(out).addresses == {"0": "10.0.0.4"}
    assert app_bag(out).bootstrap_controller == "0"
