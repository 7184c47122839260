"""After every unit with data was removed, the charm reports the loss until the operator restores or accepts it."""

import dataclasses
import json

import pytest
from ops import testing

from db_cluster import AppBag, UnitBag
from fakes.charm_machine import FOUNDED, OWN, SECRET, Machine, app_bag, on_disk, relation, relation_of, state
from message_facts import has_facts, with_facts

LOST = dataclasses.replace(FOUNDED, data_lost_on="2020-02-03")


def given(app=LOST, *, leader=True, **peers):
    return dataclasses.replace(state(relation(app, OWN, **peers), "10.0.0.4/24", leader=leader), secrets={SECRET})


def update(machine, before):
    return machine.run(machine.context.on.update_status(), before)


@pytest.fixture
def serving(machine: Machine):
    machine.controllerd.serve()
    with machine.controllerd:
        yield machine


@pytest.mark.parametrize("epoch", [1, 2], ids=["first epoch", "after the empty cluster continued alone"])
def test_loss_blocks_the_unit_and_the_application_in_every_epoch(serving, epoch):
    serving.controllerd.status["cluster"]["epoch"]["number"] = epoch
    serving.controllerd.db_state["epoch"]["number"] = epoch

    out = serving.settle(serving.context.on.update_status(), given())

    for status in (out.unit_status, out.app_status):
        assert status.name == "blocked"
        assert has_facts(status.message, "data lost", "2020-02-03", "juju run control/leader accept-data-loss")
    assert on_disk(serving).data_lost_on == "2020-02-03"


def test_accepted_loss_is_no_longer_reported(serving):
    out = serving.run(serving.context.on.action("accept-data-loss"), update(serving, given()))

    assert (out.unit_status.name, out.app_status.name) == ("active", "active")
    assert (app_bag(out).data_lost_on, on_disk(serving).data_lost_on) == ("", "")


def test_only_the_leader_unit_accepts_a_loss(serving):
    with pytest.raises(testing.ActionFailed, match=with_facts("juju run control/leader accept-data-loss")):
        serving.run(serving.context.on.action("accept-data-loss"), given(leader=False))


@pytest.mark.parametrize(("cluster", "is_lost"), [("u-1", False), ("u-0", True)])
def test_restore_on_another_unit_ends_the_loss_while_controllerd_is_silent(machine, cluster, is_lost):
    machine.units(0, 1)

    out = update(machine, given(unit1=UnitBag("1", "10.0.0.5", cluster_uuid=cluster, adopted=True)))

    assert bool(app_bag(out).data_lost_on) == is_lost
    assert ["data lost" in status.message for status in (out.unit_status, out.app_status)] == [is_lost] * 2


@pytest.mark.parametrize(("epoch", "lost_on"), [(1, "2020-02-03"), (2, "")], ids=["not restored", "restored"])
def test_loss_that_an_earlier_version_recorded_is_migrated(serving, epoch, lost_on):
    serving.controllerd.db_state["epoch"]["number"] = epoch
    before = given(dataclasses.replace(FOUNDED, db_state=json.dumps(serving.controllerd.db_state)))
    relation_of(before).local_app_data["previous-cluster"] = '{"uuid":"u-0","ended":"2020-02-03"}'

    bag = relation_of(update(serving, before)).local_app_data

    assert "previous-cluster" not in bag
    assert AppBag.parse(bag).data_lost_on == lost_on
