"""The option juju-mgmt-space and its binding, from one unit's subnets to controller.conf."""

from __future__ import annotations

import dataclasses

import ops
import pytest
import yaml
from ops import testing

from addresses import management_space
from addresses.bind_address import Candidate
from addresses.management_space import SpaceRequest
from db_cluster import UnitBag
from dbaccessor.conf import ManagementSpace
from fakes.charm_machine import APP, FOUNDED, OWN, Machine, app_bag, network, on_disk, own_bag, relation, state
from message_facts import has_facts

INSIDE = Candidate("10.1.0.4", "eth1", "10.1.0.0/24")
PEER = UnitBag("1", "10.0.0.5")


# What the option and the binding say.


def test_subnets_of_the_binding_are_sorted_and_unique():
    others = [Candidate("fd00::4", "eth1", "fd00::/64"), Candidate("10.1.0.5", "eth1", "10.1.0.0/24")]

    assert management_space.find("mgmt", APP, [*others, INSIDE]) == SpaceRequest("mgmt", ("10.1.0.0/24", "fd00::/64"))
    assert management_space.find("mgmt", APP, [INSIDE, *others]) == SpaceRequest("mgmt", ("10.1.0.0/24", "fd00::/64"))


def test_undialable_addresses_add_no_subnet():
    request = management_space.find("mgmt", APP, [INSIDE, Candidate("127.0.0.1", "lo", "127.0.0.0/8")])

    assert request == SpaceRequest("mgmt", ("10.1.0.0/24",))


def test_management_binding_on_the_db_cluster_subnets_gets_a_note():
    beside = Candidate("10.0.0.4", "eth0", "10.0.0.0/24")

    note = str(management_space.find("mgnt", APP, [beside], "", [beside]).note)
    assert has_facts(
        note, "juju-mgmt-space", "mgnt", "10.0.0.0/24", "db-cluster", f"juju bind {APP} management=<space>"
    )
    assert management_space.find("mgmt", APP, [INSIDE], "", [beside]).note is None
    assert management_space.find("mgmt", APP, [INSIDE], "", [INSIDE, beside]).note is None


def test_a_container_bridge_adds_no_subnet():
    bridge = Candidate("10.0.3.1", "lxdbr0", "10.0.3.0/24", duplicate_reason="on a bridge")

    assert management_space.find("mgmt", APP, [INSIDE, bridge]) == SpaceRequest("mgmt", ("10.1.0.0/24",))


def test_binding_without_usable_address_blocks_and_suggests_juju_bind():
    request = management_space.find("mgmt", APP, [Candidate("fe80::1", "eth0", "fe80::/64"), Candidate("10.1.0.4")])

    assert request.subnets == ()
    assert "fe80::1 (eth0, fe80::/64): link-local" in str(request.problem)
    assert f"juju bind {APP} management=<space>" in str(request.problem)


@pytest.mark.parametrize("failure", ["network-get failed: no devices in space", ""])
def test_failed_network_get_waits_and_requests_no_subnet(failure: str):
    request = management_space.find("mgmt", APP, [], failure)

    assert (request.subnets, request.problem.level) == ((), "waiting")
    assert (failure or "no address on the management binding") in str(request.problem)
    assert "agents get all of its addresses" in str(request.problem)


# Through one hook.


def management(*addresses: str) -> testing.Network:
    return dataclasses.replace(network(*addresses), binding_name=management_space.BINDING)


def given(
    option: str, *inside: str, leader: bool = True, own: UnitBag = OWN, app=FOUNDED, peer: UnitBag = PEER
) -> testing.State:
    made = state(relation(app, own, unit1=peer), "10.0.0.4/24", leader=leader, config={management_space.OPTION: option})
    return dataclasses.replace(made, networks={*made.networks, management(*inside)})


def test_a_unit_shares_its_subnets_and_the_leader_merges_them_under_the_name(machine: Machine):
    machine.units(0, 1)
    peer = dataclasses.replace(PEER, management=("10.1.0.0/24", "10.1.1.0/24"))

    out = machine.run(machine.context.on.config_changed(), given("mgmt", "10.1.0.4/24", "10.0.7.4/24", peer=peer))

    wanted = ManagementSpace("mgmt", ("10.0.7.0/24", "10.1.0.0/24", "10.1.1.0/24"))
    assert own_bag(out).management == ("10.0.7.0/24", "10.1.0.0/24")
    assert app_bag(out).management_space == wanted
    assert on_disk(machine).management_space == wanted
    assert app_bag(out).generation == FOUNDED.generation + 1
    assert not [call for call in machine.systemd.calls if call.startswith("restart")]


def test_space_is_published_only_after_every_unit_reports_subnets(machine: Machine):
    machine.units(0, 1)

    out = machine.run(machine.context.on.config_changed(), given("mgmt", "10.1.0.4/24"))

    assert own_bag(out).management == ("10.1.0.0/24",)
    assert (app_bag(out).management_space, app_bag(out).generation) == (None, FOUNDED.generation)


def test_missing_unit_leaves_the_published_space_unchanged(machine: Machine):
    machine.units(0, 1, 2)
    app = dataclasses.replace(FOUNDED, management_space=ManagementSpace("old", ("10.9.0.0/24",)))
    peer = dataclasses.replace(PEER, management=())

    out = machine.run(machine.context.on.config_changed(), given("mgmt", "10.1.0.4/24", app=app, peer=peer))

    assert app_bag(out).management_space == app.management_space


def test_unsetting_the_option_removes_the_space_immediately(machine: Machine):
    machine.units(0, 1, 2)
    app = dataclasses.replace(FOUNDED, management_space=ManagementSpace("mgmt", ("10.1.0.0/24",)))
    own = dataclasses.replace(OWN, management=("10.1.0.0/24",))

    out = machine.run(machine.context.on.config_changed(), given("", "10.1.0.4/24", app=app, own=own))

    assert own_bag(out).management is None
    assert app_bag(out).management_space is None
    assert app_bag(out).generation == FOUNDED.generation + 1
    assert "management-space" not in machine.conf.read_text()


def test_follower_renders_the_space_and_includes_it_in_the_digest(machine: Machine):
    app = dataclasses.replace(FOUNDED, management_space=ManagementSpace("mgmt", ("10.1.0.0/24",)))

    out = machine.run(machine.context.on.config_changed(), given("mgmt", "10.1.0.4/24", app=app, leader=False))

    assert yaml.safe_load(machine.conf.read_text())["management-space"] == {"name": "mgmt", "subnets": ["10.1.0.0/24"]}
    assert own_bag(out).digest == app.digest() != FOUNDED.digest()


def test_invalid_space_name_blocks_and_keeps_the_current_space(machine: Machine):
    machine.units(0, 1)
    app = dataclasses.replace(FOUNDED, management_space=ManagementSpace("mgmt", ("10.1.0.0/24",)))
    own = dataclasses.replace(OWN, management=("10.1.0.0/24",))

    out = machine.run(machine.context.on.config_changed(), given("No Name", "10.1.0.4/24", app=app, own=own))

    assert isinstance(out.unit_status, ops.BlockedStatus)
    assert "juju-mgmt-space" in out.unit_status.message
    assert own_bag(out).management == ("10.1.0.0/24",)
    assert on_disk(machine).management_space == app.management_space


def test_a_unit_outside_the_space_reports_it_in_its_status(machine: Machine):
    machine.controllerd.serve()

    with machine.controllerd:
        out = machine.run(machine.context.on.config_changed(), given("mgmt", leader=False))

    assert own_bag(out).management == (), "the unit must report that it has no subnet"
    assert isinstance(out.unit_status, ops.WaitingStatus)
    assert has_facts(out.unit_status.message, "juju-mgmt-space", "mgmt", "no address", "management")


def test_app_status_notes_a_space_without_its_own_binding(machine: Machine):
    machine.controllerd.serve()

    with machine.controllerd:
        out = machine.run(machine.context.on.config_changed(), given("mgnt", "10.0.0.4/24"))

    assert isinstance(out.app_status, ops.ActiveStatus)
    assert "juju-mgmt-space is mgnt: agents dial 10.0.0.0/24" in out.app_status.message


def test_without_the_option_juju_is_not_asked_for_the_binding(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    asked: list[str] = []
    get = ops.model.Model.get_binding

    def note(model: ops.Model, key: str) -> ops.Binding | None:
        asked.append(key)
        return get(model, key)

    monkeypatch.setattr(ops.model.Model, "get_binding", note)
    machine.run(machine.context.on.config_changed(), given("", "10.1.0.4/24"))

    assert asked == ["db-cluster"]


def test_a_binding_that_agents_cannot_dial_blocks_the_unit(machine: Machine):
    out = machine.run(machine.context.on.config_changed(), given("mgmt", "127.0.0.1/8", leader=False))

    assert isinstance(out.unit_status, ops.BlockedStatus)
    assert has_facts(out.unit_status.message, "juju-mgmt-space", "juju bind", "127.0.0.1")
