"""Units are removed, with the events in the order of Juju 3 and of Juju 4."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Iterator

import pytest

import topology
from db_cluster import AppBag, UnitBag
from fakes.charm_machine import FOUNDED, OWN, Machine, app_bag, relation, state
from models.many_units import Model
from topology import Goal, Rendered, View

OLD = dataclasses.replace(
    FOUNDED,
    db_state=json.dumps(
        {
            "cluster-uuid": "u-1",
            "epoch": {"number": 1, "tag": "9f"},
            "controller-id": "0",
            "role": "voter",
            "last-index": 17,
            "voters": ["0", "1"],
        }
    ),
)
NEW = UnitBag("5", "10.0.0.9")


def lead(app: AppBag, *bags: UnitBag, dying: tuple[str, ...] = (), unseen: tuple[str, ...] = ()) -> topology.Proposal:
    units = {f"control/{bag.controller_id}": bag for bag in bags}
    goal = Goal(frozenset({*units, *unseen}) - set(dying), frozenset(dying))
    return topology.propose(View(app, units, goal, Rendered()), lambda: "u-2")


# All units were removed, and others came after them.


def test_units_with_only_a_stale_app_bag_bootstrap_a_new_cluster():
    proposal = lead(OLD, NEW, UnitBag("6", "10.0.0.10"))

    assert (proposal.app.cluster_uuid, proposal.app.bootstrap_controller) == ("u-2", "5")
    assert (proposal.app.bootstrapped, proposal.app.departed, proposal.app.db_state) == (False, ("0", "1"), "")
    assert not proposal.may_render_after(OLD), "the founder is read back first"
    assert "no remaining unit has the data of cluster u-1" in " ".join(proposal.reasons)


def test_the_new_cluster_is_named_once():
    first = lead(OLD, NEW).app

    assert lead(first, NEW).app == first


@pytest.mark.parametrize(
    "proposal",
    [
        lead(OLD, NEW, dying=("control/1",)),
        lead(OLD, NEW, UnitBag("1"), dying=("control/1",)),
        lead(OLD, NEW, unseen=("control/6",)),
        lead(OLD, dataclasses.replace(NEW, cluster_uuid="u-1")),
        lead(OLD, dataclasses.replace(NEW, db_state=OLD.db_state)),
        lead(OLD, UnitBag("0", "10.0.0.4")),
        lead(OLD, UnitBag("1", "10.0.0.5")),
        lead(OLD, dataclasses.replace(NEW, rendered_generation=4)),
        lead(OLD, UnitBag("5")),
    ],
    ids=[
        "one is leaving and out of sight",
        "one is leaving",
        "one is not seen yet",
        "a disk holds data",
        "a member reports",
        "the founder is there",
        "a voter is there",
        "one may have joined while the last member was there",
        "there is no address yet",
    ],
)
def test_the_old_cluster_is_kept_while_a_unit_may_hold_its_data(proposal: topology.Proposal):
    assert (proposal.app.cluster_uuid, proposal.app.bootstrapped) == ("u-1", True)


def test_waiting_unit_bootstraps_a_cluster_once_all_members_have_departed():
    waited = dataclasses.replace(NEW, rendered_generation=5, digest="x")
    beside = dataclasses.replace(OLD, generation=5, units={"1": "control/1", "5": "control/5"}, departed=("0",))

    first = lead(beside, waited).app
    second = lead(first, dataclasses.replace(waited, rendered_generation=first.generation, digest=first.digest())).app

    assert (first.cluster_uuid, first.departed) == ("u-1", ("0", "1"))
    assert (second.cluster_uuid, second.bootstrap_controller) == ("u-2", "5")
    assert (bool(first.data_lost_on), bool(second.data_lost_on)) == (False, True)


# One unit after the other.


def test_removed_unit_still_in_the_relation_counts_as_departed(machine: Machine):
    machine.units(0, 2)
    now = state(relation(FOUNDED, OWN, unit1=UnitBag("1", "10.0.0.5"), unit2=UnitBag("2", "10.0.0.6")), "10.0.0.4/24")

    out = machine.run(machine.context.on.update_status(), now)

    assert app_bag(out).addresses == {"0": "10.0.0.4", "2": "10.0.0.6"}
    assert app_bag(out).departed == ("1",)


def test_stale_unit_bag_does_not_revive_a_departed_id(machine: Machine):
    machine.units(0)
    app = dataclasses.replace(FOUNDED, addresses={"0": "10.0.0.4"}, units={"0": "control/0"}, departed=("1",))

    out = machine.run(
        machine.context.on.update_status(),
        state(relation(app, OWN, unit1=UnitBag("1", "10.0.0.5", rendered_generation=2)), "10.0.0.4/24"),
    )

    assert app_bag(out).addresses == app.addresses
    assert app_bag(out).departed == ("1",)


@pytest.fixture
def model() -> Iterator[Model]:
    model = Model()
    yield model
    model.close()


def test_deployment_scaled_to_zero_starts_anew_with_new_ids(model: Model):
    def settle(*numbers: int) -> None:
        for number in numbers * 5:
            for peer in range(model.next_number):
                model.tell(number, peer)
            model.hook(number)
            model.node_acts(number)

    model.leader = model.add_unit()
    settle(model.leader, model.add_unit())
    old = model.published[-1]
    for number in (0, 1):
        model.force_remove(number)
    model.leader = model.add_unit()
    settle(model.leader, model.add_unit())

    new = model.published[-1]
    assert [unit for unit, _ in model.foundings] == [0, 2]
    assert new.cluster_uuid != old.cluster_uuid
    assert new.bootstrapped
    assert (set(new.addresses), new.departed) == ({"2", "3"}, ("0", "1"))
