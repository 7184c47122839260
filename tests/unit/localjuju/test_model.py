"""The model's state: unit numbers, scopes, leases, bindings and databags."""

import dataclasses

import pytest

from localjuju import versions
from localjuju.hooks.context import HookContext, ToolError
from localjuju.state.entities import ModelSettings
from localjuju.state.events import SeenRelation
from localjuju.state.leadership import Lease
from localjuju.state.model import Model, Refused
from localjuju.storages import Range
from models.localjuju_model import CHARM, add


@pytest.fixture
def model():
    model = Model("test", ModelSettings(lease_seconds=10), clock=lambda: 0.0)
    model.add_app("app", CHARM, {}, {})
    return model


def context(model, unit):
    for rid in model.facts(unit).relations:
        unit.seen.relations.setdefault(rid, SeenRelation())
    return HookContext("c", model, unit, model.facts(unit))


def test_unit_numbers_and_addresses_are_never_reused(model):
    first = add(model)
    model.remove_unit(first, orderly=True)

    second = add(model)

    assert (second.name, second.machine) == ("app/1", 1)
    assert model.topology.first_address(1) == "10.77.0.11"


def test_a_refresh_gives_existing_units_a_storage_only_if_the_charm_did_not_have_it(model):
    app, add_unit = model.app("app"), lambda: add(model).name
    old, optional = add_unit(), Range(0, 1)

    def refresh(ranges, **wishes):
        model.refresh(app, dataclasses.replace(CHARM, storages=ranges), wishes)
        return {name: [s.id for s in model.storages.of(name)] for name in (old, add_unit())}

    assert refresh({"data": optional}) == {"app/0": [], "app/1": []}
    assert refresh({"data": optional}, data="lxd,1G") == {"app/0": [], "app/2": ["data/0"]}
    assert refresh({"data": optional, "logs": optional}, logs="lxd")["app/0"] == ["logs/1"]
    with pytest.raises(Refused, match='no store called "other"'):
        refresh({"data": optional}, other="lxd")


@pytest.mark.parametrize(
    ("juju", "news", "refusal"),
    [
        (versions.JUJU_3_6, {"resources": ("blob",)}, 'new resource "blob"'),
        (versions.JUJU_4_0, {"resources": ("blob",)}, 'new resource "blob"'),
        (versions.JUJU_4_0, {"endpoints": (*CHARM.endpoints, "extra")}, 'endpoints "extra" do not exist'),
    ],
)
def test_a_refresh_that_juju_refuses_leaves_the_old_charm(juju, news, refusal):
    model = Model("test", ModelSettings(), juju=juju)
    app = model.add_app("app", CHARM, {}, {})

    with pytest.raises(Refused, match=refusal):
        model.refresh(app, dataclasses.replace(CHARM, **news))
    assert app.charm is CHARM


def test_rejected_address_does_not_consume_a_number(model):
    with pytest.raises(Refused, match="in use"):
        add(model, "10.77.0.1/24")

    assert add(model).name == "app/0"


def test_buffered_writes_are_private_to_the_hook_until_commit(model):
    unit = add(model)
    hook = context(model, unit)
    relation = hook.relations("peer")[0]

    hook.write_bag(relation, {"k": "v"}, app=False)

    assert hook.read_bag(relation, unit.name, app=False)["k"] == "v"
    assert "k" not in relation.bag(unit.name).content
    version = relation.bag(unit.name).version
    hook.commit()
    assert relation.bag(unit.name).content["k"] == "v"
    assert relation.bag(unit.name).version == version + 1


def test_unchanged_databag_keeps_its_version(model):
    unit = add(model)
    hook = context(model, unit)
    relation = hook.relations("peer")[0]
    hook.write_bag(relation, {"k": "v", "gone": ""}, app=False)
    hook.commit()
    version = relation.bag(unit.name).version

    again = context(model, unit)
    again.write_bag(relation, {"k": "v"}, app=False)
    again.commit()

    assert relation.bag(unit.name).version == version


def test_only_the_leader_writes_the_application_bag_and_only_if_it_still_leads(model):
    leader, other = add(model), add(model)
    model.tick_leases(0)
    relation = model.relations[0]
    with pytest.raises(ToolError, match="cannot write"):
        context(model, other).write_bag(relation, {"k": "v"}, app=True)

    hook = context(model, leader)
    hook.write_bag(relation, {"k": "v"}, app=True)
    hook.write_bag(relation, {"own": "too"}, app=False)
    leader.alive = False
    model.tick_leases(20)

    assert model.is_leader(other.name)
    with pytest.raises(ToolError, match="leadership was lost"):
        hook.commit()
    assert relation.bag("app").content == {}
    assert "own" not in relation.bag(leader.name).content, "all or nothing"


def test_databag_reads_are_repeatable_within_a_hook(model):
    reader, writer = add(model), add(model)
    reader.seen.relations.clear()
    hook = context(model, reader)
    relation = hook.relations("peer")[0]
    hook.members[relation.id].add(writer.name)
    before = hook.read_bag(relation, writer.name, app=False)

    relation.bag(writer.name).update({"k": "new"})

    assert hook.read_bag(relation, writer.name, app=False) == before


def test_dying_unit_leaves_scope_immediately_and_keeps_its_lease(model):
    leaver, other = add(model), add(model)
    model.tick_leases(0)

    model.start_dying(leaver)
    model.tick_leases(100)

    assert model.facts(other).relations[0].members == {}
    assert model.is_leader(leaver.name)
    model.remove_unit(leaver, orderly=True)
    model.tick_leases(100.1)
    assert model.is_leader(other.name)


def test_leader_keeps_its_lease_while_its_host_is_discarded(model):
    leaver, _ = add(model), add(model)
    model.tick_leases(0)
    model.start_dying(leaver)

    leaver.seen.removed = True
    leaver.alive = False
    model.tick_leases(100)

    assert model.is_leader(leaver.name)


def test_juju_4_0_dying_unit_stays_in_peer_scope_until_removed():
    model = Model("test", ModelSettings(), juju=versions.JUJU_4_0)
    model.add_app("app", CHARM, {}, {})
    leaver, peer = add(model), add(model)

    model.start_dying(leaver)
    assert list(model.facts(peer).relations[0].members) == [leaver.name]
    model.remove_unit(leaver, orderly=True)
    assert model.facts(peer).relations[0].members == {}


def test_a_hook_reads_the_databag_of_a_unit_that_has_not_joined_yet(model):
    reader, newcomer = add(model), add(model)

    assert "ingress-address" in context(model, reader).read_bag(model.relations[0], newcomer.name, app=False)


def test_unit_removed_before_install_never_enters_scope(model):
    stays = add(model)
    unit = model.add_unit(model.app("app"), [])
    model.start_dying(unit)

    model.enter_scope(unit)  # Its install hook was already running, and finishes now.

    assert model.facts(stays).relations[0].members == {}


def test_removed_application_disappears_with_its_last_unit_and_frees_its_name(model):
    unit = add(model)
    model.secrets.add("s", "app", {"k": "v"}, 0.0)

    model.remove_app(model.app("app"))
    with pytest.raises(Refused, match="not alive"):
        add(model)
    model.remove_unit(unit, orderly=True)

    assert (model.apps, model.relations) == ({}, {})
    assert model.secrets.secrets == {}
    model.add_app("app", CHARM, {}, {})
    assert [relation.id for relation in model.relations.of("app")] == [1]


def test_application_databag_change_reaches_every_peer_and_the_writer(model):
    unit, other = add(model), add(model)
    model.tick_leases(0)
    hook = context(model, unit)
    hook.write_bag(model.relations[0], {"k": "v"}, app=True)
    hook.commit()

    assert model.facts(unit).relations[0].app_version == 1
    assert model.facts(other).relations[0].app_version == 1


@pytest.fixture
def related(model):
    """Return the relation of `app` with another application. Each has one unit, and both know the relation."""
    db = dataclasses.replace(CHARM, peers={}, endpoints=("db",), provides={"db": "sql"})
    model.apps["app"].charm = dataclasses.replace(CHARM, endpoints=("peer", "store"), requires={"store": "sql"})
    model.add_app("mysql", db, {}, {})
    for name in ("app", "mysql"):
        unit = add(model, app=name)
        unit.seen.installed = True
    model.tick_leases(0)
    model.integrate("mysql", "app:store")
    for unit in model.units():
        unit.seen.relations[1] = SeenRelation()
    return model.relations[1]


def test_related_applications_see_each_other_and_not_each_others_peers(model, related):
    (unit,), (other,) = (model.apps[name].units.values() for name in ("app", "mysql"))
    add(model)

    assert related.key == "app:store mysql:db"
    assert related.roles == {"app": "requirer", "mysql": "provider"}
    assert model.facts(other).relations[1].members.keys() == {"app/0", "app/1"}
    assert model.facts(unit).relations[1].members.keys() == {"mysql/0"}
    assert (model.facts(unit).relations[1].endpoint, model.facts(unit).relations[1].app) == ("store", "mysql")
    hook = context(model, unit)
    hook.write_bag(related, {"k": "v"}, app=True)
    hook.commit()
    assert context(model, other).read_bag(related, "app", app=True) == {"k": "v"}
    assert model.facts(other).relations[1].app_version == 1


def test_only_the_leader_reads_its_application_databag_in_a_non_peer_relation(model, related):
    follower = add(model)

    with pytest.raises(ToolError, match="permission denied"):
        context(model, follower).read_bag(related, "app", app=True)
    assert context(model, follower).read_bag(related, "", app=True) == {}, "that of the other application"


@pytest.mark.parametrize("how", ["relation", "application"])
def test_a_removed_relation_lasts_until_every_unit_has_run_its_last_hook(model, related, how):
    (unit,), (other,) = (model.apps[name].units.values() for name in ("app", "mysql"))
    model.secrets.add("s", "mysql", {"k": "v"}, 0.0)
    model.secrets.secrets["s"].grants.add(("app", 1))

    if how == "relation":
        model.remove_relation("app", "mysql")
    else:
        model.remove_app(model.app("mysql"))

    assert model.facts(unit).relations[1].is_ending
    assert model.facts(unit).relations[1].members == {}
    del other.seen.relations[1]
    model.forget_relations()
    assert model.secrets.secrets["s"].reader("app/0")
    del unit.seen.relations[1]
    model.forget_relations()
    assert list(model.relations) == [0]
    assert not model.secrets.secrets["s"].reader("app/0")


@pytest.mark.parametrize(
    ("ends", "reason"),
    [
        (("app", "mysql"), "already exists"),
        (("app:peer", "mysql"), "no relations found"),
        (("app", "app"), "no relations found"),
        (("app", "nobody"), 'application "nobody" not found'),
    ],
)
def test_a_relation_is_refused_with_the_reason(model, related, ends, reason):
    with pytest.raises(Refused, match=reason):
        model.integrate(*ends)


def test_an_ambiguous_relation_names_the_choices(model, related):
    model.apps["mysql"].charm = dataclasses.replace(CHARM, provides={"db": "sql", "backup": "sql"})

    with pytest.raises(Refused, match='could refer to "app:store mysql:db"; "app:store mysql:backup"'):
        model.integrate("app", "mysql")


def test_config_is_typed_and_address_or_binding_changes_count_as_config_changed(model):
    unit, app = add(model), model.app("app")
    seen = {model.facts(unit).config}

    model.set_config(app, {"level": "3"}, [])
    seen.add(model.facts(unit).config)
    model.topology.add_address(unit.machine, "10.88.0.5/24")
    seen.add(model.facts(unit).config)
    model.topology.add_subnet("10.88.0.0/24", "db")
    model.bind(app, {"peer": "db"}, force=False)
    seen.add(model.facts(unit).config)

    assert len(seen) == 4
    for bad, reason in (({"level": "x"}, "expected int"), ({"other": "1"}, "unknown option")):
        with pytest.raises(Refused, match=reason):
            model.set_config(app, bad, [])


def test_a_bind_that_leaves_a_unit_without_address_is_refused_and_changes_nothing(model):
    unit, app = add(model), model.app("app")
    model.topology.add_subnet("10.88.0.0/24", "db")

    with pytest.raises(Refused, match='no devices in space "db"'):
        model.bind(app, {"peer": "db"}, force=False)

    assert app.space("peer") == "alpha"
    model.bind(app, {"peer": "db"}, force=True)
    assert "no devices" in model.topology.missing(unit.machine, app.space("peer"))


class TestLease:
    def test_living_leader_keeps_the_leadership(self):
        lease = Lease(5)

        assert lease.tick(0, ["a", "b"]) and lease.holder == "a"
        assert not lease.tick(100, ["b", "a"])
        assert lease.holder == "a"

    def test_dead_holders_lease_must_expire_before_a_new_election(self):
        lease = Lease(5)
        lease.tick(0, ["a"])
        lease.tick(10, ["a", "b"])

        lease.tick(14.9, ["b"])
        assert lease.holder == "a"
        lease.tick(15, ["b"])
        assert lease.holder == "b"

    def test_application_without_units_has_no_leader(self):
        lease = Lease(5)
        lease.tick(0, ["a"])

        assert lease.tick(6, []) and lease.holder is None
