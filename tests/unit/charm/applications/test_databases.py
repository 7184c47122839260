"""The databases of related applications: their names, databags, secrets, and each unit's grants."""

import dataclasses
import json
import re
from pathlib import Path
from types import SimpleNamespace

import ops
import pytest
import yaml
from ops import hookcmds, testing
from scenario.mocking import _MockModelBackend

import hook_facts
import paths
from applications import databases, records, remembered
from controller.unit.database_records import Record
from dbaccessor.network.tls import cert_files, grants
from fakes.charm_machine import FOUNDED, OWN, SECRET, relation, relation_of, state
from message_facts import has_facts

SHOP = testing.Relation("controller", remote_app_name="shop", remote_app_data={"database": "controller", "charm": "s"})


@pytest.fixture
def machine(machine):
    machine.controllerd.serve()
    with machine.controllerd:
        yield machine


@pytest.fixture
def served(machine):
    return again(machine, relate(machine, SHOP))  # The second hook completes a rotation that the first begins.


def relate(machine, *others):
    own = relation(FOUNDED, OWN)
    given = dataclasses.replace(state(own, "10.0.0.4/24", leader=True), relations={own, *others}, secrets={SECRET})
    return machine.run(machine.context.on.relation_changed(others[0], remote_unit=0), given)


def again(machine, before, **changes):
    return machine.run(machine.context.on.update_status(), dataclasses.replace(before, **changes))


def bag(out, of=SHOP):
    return out.get_relation(of.id).local_app_data


def granted():
    return grants.read(paths.STATE_DIR / "tls")


def test_the_response_echoes_the_id_of_a_cross_model_consumer(machine):
    asked = {"database": "shop", "application-id": "ours"}
    offer = testing.Relation("controller", remote_app_data=asked, remote_model_uuid="another")

    assert bag(relate(machine, offer), offer)["application-id"] == "ours"


def test_an_application_gets_a_database_whose_name_the_charm_assigns(machine, served):
    assert bag(served)["database"] == "app-shop"
    assert bag(served)["endpoints"] == "10.0.0.4:17666"
    assert bag(served)["user"].endswith("@relation")
    assert machine.controllerd.databases.owners == {"app-shop": "shop"}
    assert [(grant.database, grant.max_mib) for grant in granted()] == [("app-shop", 1024)]
    assert grants.read_owners(machine.tls) == {"app-shop": "shop"}


def test_follower_publishes_its_own_endpoint(machine, served):
    without_endpoint = dataclasses.replace(served.get_relation(SHOP.id), local_unit_data={})

    out = again(machine, served, leader=False, relations={relation_of(served), without_endpoint})

    assert out.get_relation(SHOP.id).local_unit_data == {"endpoint": "10.0.0.4:17666"}


def test_new_unit_has_its_grants_before_controllerd_starts(machine, served, monkeypatch):
    (machine.tls / grants.FILE_NAME).unlink()
    machine.systemd.running = False
    follower = dataclasses.replace(served, leader=False)
    grants_at_start = []
    monkeypatch.setattr(machine.systemd, "service_start", lambda _: grants_at_start.append(len(granted())))

    machine.run(machine.context.on.relation_created(relation_of(served)), follower)
    assert grants_at_start == [], "Juju may not have shown this unit all of its relations yet"

    (machine.tls / grants.FILE_NAME).unlink()
    machine.run(machine.context.on.start(), follower)
    assert grants_at_start == [1]


def test_the_databag_has_every_key_of_a_released_one(served):
    sample = Path(__file__).parents[3] / "golden" / "released-data" / "format-5" / "databags-shop.yaml"
    released = yaml.safe_load(sample.read_text())["shop/0"]["relation-info"][0]["application-data"]

    assert released.keys() <= bag(served).keys()


def test_the_key_is_only_in_the_secret_and_matches_the_grant(machine, served):
    secret = served.get_secret(id=bag(served)["secret-tls"])
    content = secret.tracked_content
    files = {"ca.pem": granted()[0].authority, "cert.pem": content["tls-cert"], "key.pem": content["tls-key"]}
    public = [each.local_app_data for each in served.relations], [line.message for line in machine.context.juju_log]

    assert secret.remote_grants == {SHOP.id: {"shop"}}
    assert cert_files.check({name: text.encode() for name, text in files.items()}, None).is_application
    assert "PRIVATE KEY" not in json.dumps(public)


def test_the_authority_is_in_no_file_that_an_earlier_version_trusts(served):
    for name in cert_files.FILES:
        assert granted()[0].authority not in (paths.STATE_DIR / "tls" / name).read_text()


def test_the_next_hook_changes_nothing(machine, served):
    before = granted()

    assert bag(again(machine, served)) == bag(served)
    assert granted() == before


def test_an_application_that_does_not_ask_gets_no_database(machine):
    out = relate(machine, dataclasses.replace(SHOP, remote_app_data={}))

    assert "database" not in bag(out)
    assert machine.controllerd.databases.owners == {}


def test_the_same_name_in_another_model_gets_another_database(machine):
    other = dataclasses.replace(SHOP, id=SHOP.id + 1000, remote_model_uuid="another")

    out = relate(machine, SHOP, other)

    assert machine.controllerd.databases.owners == {"app-shop": "shop", bag(out, other)["database"]: "shop@another"}
    assert len({grant.database for grant in granted()}) == 2


@pytest.mark.parametrize("is_leader", [True, False])
def test_every_unit_revokes_the_grant_of_a_removed_relation_without_a_quorum(machine, served, is_leader):
    machine.controllerd.serve(leader=None)
    broken = machine.context.on.relation_broken(served.get_relation(SHOP.id))

    machine.run(broken, dataclasses.replace(served, leader=is_leader))

    assert granted() == ()


def test_a_new_relation_gets_the_old_database_with_a_new_credential(machine, served):
    (old,) = granted()
    second = dataclasses.replace(SHOP, id=SHOP.id + 1000)

    out = again(machine, served, relations={*served.get_relations("db-cluster"), second})

    (new,) = granted()
    assert new.database == old.database
    assert new.authority != old.authority
    assert bag(served)["secret-tls"] not in {secret.id for secret in out.secrets}


def test_an_application_without_a_charms_name_waits_because_it_may_be_a_renamed_one(machine, served):
    store = testing.Relation("controller", remote_app_name="store", remote_app_data={"database": "store"})

    out = again(machine, served, relations={*served.get_relations("db-cluster"), store})

    assert "database" not in bag(out, store)
    assert has_facts(out.unit_status.message, "hand-over-database application=store", "app-shop")


def test_the_cluster_lists_a_credential_until_its_relation_is_removed(machine, served):
    (grant,) = granted()
    assert machine.controllerd.databases.credentials == {grants.digest(grant.database, grant.authority)}

    again(machine, served, relations=served.get_relations("db-cluster"))

    assert machine.controllerd.databases.credentials == set()


@pytest.mark.parametrize(("owner", "count"), [("shop", 1), ("blog", 0)])
def test_after_a_restore_a_credential_is_listed_again_only_for_its_own_data(machine, served, owner, count):
    machine.controllerd.databases.credentials.clear()
    machine.controllerd.databases.records["app-shop"] = Record(name="app-shop", owner=owner, request="controller")

    again(machine, served)

    assert len(machine.controllerd.databases.credentials) == count


def test_a_lost_secret_is_replaced(machine, served):
    lost = served.get_secret(id=bag(served)["secret-tls"])

    out = again(machine, served, secrets=set(served.secrets) - {lost})

    assert out.get_secret(id=bag(out)["secret-tls"]).tracked_content != lost.tracked_content


def test_a_credential_is_replaced_before_it_expires(machine, served):
    peers = served.get_relations("db-cluster")[0].local_app_data
    peers["applications"] = re.sub(r'"renew":"[-\d]+', '"renew":"2000-01-01', peers["applications"])

    assert bag(again(machine, served))["secret-tls"] != bag(served)["secret-tls"]


@pytest.mark.parametrize("is_from_0_6_0", [False, True])
def test_an_application_waits_for_a_missing_database_until_it_is_back(machine, served, is_from_0_6_0):
    record = machine.controllerd.databases.records.pop("app-shop")
    if is_from_0_6_0:
        del served.get_relations("db-cluster")[0].local_app_data["database-owners"]

    out = again(machine, again(machine, served))

    assert "database" not in bag(out)
    assert (granted(), machine.controllerd.databases.owners) == ((), {})
    assert out.unit_status.name == "blocked"
    assert has_facts(out.unit_status.message, "app-shop is missing", "application=shop", "database=new")
    machine.controllerd.databases.records["app-shop"] = record
    assert bag(again(machine, out))["database"] == "app-shop"


def test_a_database_of_another_owner_is_not_granted(machine, served):
    machine.controllerd.databases.records["app-shop"] = Record(name="app-shop", state="unrecorded")

    out = again(machine, served)

    assert granted() == ()
    assert "secret-tls" not in bag(out)
    assert out.unit_status.name == "blocked"
    assert "hand-over-database application=shop request=controller database=app-shop" in out.unit_status.message


def test_a_second_relation_gets_a_database_only_under_another_name(machine):
    twin = dataclasses.replace(SHOP, id=SHOP.id + 1000)
    other = dataclasses.replace(SHOP, id=SHOP.id + 2000, remote_app_data={"database": "reports"})

    out = relate(machine, SHOP, twin, other)

    assert "database" not in bag(out, twin)
    assert out.unit_status.name == "blocked"
    assert f"relation {twin.id}" in out.unit_status.message
    assert len({bag(out)["database"], bag(out, other)["database"]}) == len(granted()) == 2


def test_an_application_of_the_last_release_keeps_database_and_credential(machine, served):
    machine.controllerd.databases.records["app-shop"] = Record(name="app-shop", owner="shop")
    machine.controllerd.databases.is_earlier_version = True
    before = granted()

    during = again(machine, served)
    machine.controllerd.databases.is_earlier_version = False
    after = again(machine, during)

    assert bag(during) == bag(after) == bag(served)
    assert granted() == before
    assert machine.controllerd.databases.records["app-shop"].request == "controller"


@pytest.mark.parametrize("is_leader", [True, False])
def test_dqlites_port_is_open_only_while_another_model_has_a_database(machine, served, is_leader):
    assert testing.TCPPort(17666) not in served.opened_ports
    peers = served.get_relations("db-cluster")
    remote = dataclasses.replace(SHOP, id=SHOP.id + 1000, remote_model_uuid="another")

    out = again(machine, again(machine, served, relations={*peers, remote}), leader=is_leader)
    assert testing.TCPPort(17666) in out.opened_ports

    out = again(machine, out, relations=out.get_relations("db-cluster"))
    assert testing.TCPPort(17666) not in out.opened_ports


@pytest.mark.parametrize(
    ("tool", "error", "is_gone"),
    [
        ("relation_get", "permission denied", True),
        ("relation_get", "connection is shut down", False),
        ("relation_set", "connection is shut down", False),
    ],
)
def test_an_error_in_one_relation_does_not_affect_the_others(machine, served, monkeypatch, tool, error, is_gone):
    real = getattr(_MockModelBackend, tool)

    def fail_for_shop(backend, relation_id, *words, **named):
        if relation_id == SHOP.id:
            raise ops.ModelError(f"ERROR {error}")
        return real(backend, relation_id, *words, **named)

    monkeypatch.setattr(_MockModelBackend, tool, fail_for_shop)
    bag(served)["endpoints"] = bag(served)["api-endpoints"] = "outdated"
    blog = testing.Relation("controller", remote_app_name="blog", remote_app_data={"database": "blog", "charm": "blog"})

    out = again(machine, served, relations={*served.relations, blog})

    assert bag(out, blog)["database"] == "app-blog"
    assert bag(out, blog)["user"].startswith("blog-")
    assert ("app-shop" not in {grant.database for grant in granted()}) == is_gone
    assert (bag(served)["user"] not in {user["name"] for user in machine.controllerd.users}) == is_gone
    assert (error in out.unit_status.message) != is_gone


def test_losing_leadership_during_a_hook_revokes_no_access(machine, served, monkeypatch):
    real = _MockModelBackend.relation_get

    def relation_get(backend, relation_id, member_name, *words, **named):
        if (relation_id, member_name) == (SHOP.id, backend.app_name):
            raise ops.ModelError("ERROR permission denied")
        return real(backend, relation_id, member_name, *words, **named)

    monkeypatch.setattr(_MockModelBackend, "relation_get", relation_get)
    before = granted()

    again(machine, served)

    assert granted() == before
    assert bag(served)["user"] in {user["name"] for user in machine.controllerd.users}


@pytest.mark.parametrize("is_going", [True, False])
@pytest.mark.parametrize("model", [None, "another"])
def test_a_second_deployment_waits_only_if_the_first_is_being_removed(machine, model, is_going):
    first = dataclasses.replace(SHOP, remote_model_uuid=model, remote_app_data={"database": "shop", "charm": "webshop"})
    out = relate(machine, first)
    first = out.get_relation(first.id)
    if is_going and model:
        first = dataclasses.replace(first, remote_units_data={})
    elif is_going:
        machine.goal = dataclasses.replace(machine.goal, leaving_applications=frozenset({"shop"}))
    asks = {"database": "store", "charm": "webshop"}
    store = testing.Relation("controller", remote_app_name="store", remote_app_data=asks, remote_model_uuid=model)

    out = again(machine, out, relations={*out.get_relations("db-cluster"), first, store})

    assert ("database" not in bag(out, store)) == is_going
    assert "database" in bag(out)


def test_goal_state_shows_which_applications_are_leaving(monkeypatch):
    statuses = {"a": "joined", "a/0": "dying", "b": "joined", "b/0": "dying", "b/1": "waiting", "c": "joined"}
    statuses |= {"d": "broken", "d/0": "active"}
    goals = {name: SimpleNamespace(status=status) for name, status in statuses.items()}
    monkeypatch.setattr(hookcmds, "goal_state", lambda: SimpleNamespace(units={}, relations={"controller": goals}))

    assert hook_facts.goal_state().leaving_applications == {"a", "c", "d"}


def test_a_certificate_authority_that_was_removed_by_force_fails_no_hook(machine, served, monkeypatch):
    authority = testing.Relation("certificates")
    real = _MockModelBackend.relation_get

    def relation_get(backend, relation_id, *words, **named):
        if relation_id == authority.id:
            raise ops.ModelError("ERROR permission denied")
        return real(backend, relation_id, *words, **named)

    monkeypatch.setattr(_MockModelBackend, "relation_get", relation_get)
    machine.controllerd.status["api-addresses"] = ["10.0.0.4"]

    out = again(machine, served, relations={*served.relations, authority})

    assert bag(out) == bag(served)


def test_an_application_waits_while_controllerd_is_of_an_earlier_version(machine):
    machine.controllerd.databases.is_earlier_version = True

    out = relate(machine, SHOP)

    assert "database" not in bag(out)
    assert out.unit_status.message.startswith("shop is waiting for its database")
    assert machine.controllerd.shown[-1]["clients"] == ""


def test_the_size_limit_is_the_last_valid_option(machine, served):
    for value in (50, 0):
        out = again(machine, served, config={"application-database-mib": value})
        assert granted()[0].max_mib == 50
    assert "set it to a value from 1 to 5120" in out.unit_status.message


def test_an_application_keeps_its_database_if_the_peer_keys_cannot_be_read(machine):
    out = relate(machine, SHOP)
    peers = relation_of(out)
    damage = dict.fromkeys((databases.PEER_KEY, remembered.PEER_KEY), "{")
    peers = dataclasses.replace(peers, local_app_data=peers.local_app_data | damage)

    after = again(machine, out, relations={peers, out.get_relation(SHOP.id)})

    assert [grant.database for grant in granted()] == [bag(after)["database"]] == ["app-shop"]
    assert bag(after)["secret-tls"] != bag(out)["secret-tls"]
    assert all("app-shop" in relation_of(after).local_app_data[key] for key in damage)


def test_a_database_that_got_another_owner_since_the_records_were_read_is_not_granted(machine, monkeypatch):
    machine.controllerd.databases.records["app-shop"] = Record(name="app-shop", owner="store")
    monkeypatch.setattr(records, "read", list)

    out = relate(machine, SHOP)

    assert "database" not in bag(out)
    assert not granted()
    assert has_facts(out.unit_status.message, "shop is waiting", "app-shop", "another owner")
