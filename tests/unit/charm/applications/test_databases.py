"""The databases of related applications: their names, databags, secrets, and each unit's grants."""

import dataclasses
import json
import re
from pathlib import Path

import pytest
import yaml
from ops import testing

import paths
from applications import databases
from dbaccessor.client.aio.namespaces import check_name
from dbaccessor.network.tls import cert_files, grants
from fakes.charm_machine import FOUNDED, OWN, SECRET, relation, state

SHOP = testing.Relation("controller", remote_app_name="shop", remote_app_data={"database": "controller"})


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


def test_an_application_gets_a_database_whose_name_the_charm_assigns(machine, served):
    assert bag(served)["database"] == "app-shop"
    assert bag(served)["endpoints"] == "10.0.0.4:17666"
    assert bag(served)["user"].endswith("@relation")
    assert machine.controllerd.database_owners == {"app-shop": "shop"}
    assert [(grant.database, grant.max_mib) for grant in granted()] == [("app-shop", 1024)]


def test_the_databag_has_every_key_of_a_released_one(served):
    sample = Path(__file__).parents[3] / "golden" / "released-data" / "format-5" / "databags-shop.yaml"
    released = yaml.safe_load(sample.read_text())["shop/0"]["relation-info"][0]["application-data"]

    assert released.keys() <= bag(served).keys()


def test_the_key_is_only_in_the_secret_and_fits_the_grant(machine, served):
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
    assert machine.controllerd.database_owners == {}


def test_the_same_name_in_another_model_gets_another_database(machine):
    other = dataclasses.replace(SHOP, id=SHOP.id + 1000, remote_model_uuid="another")

    out = relate(machine, SHOP, other)

    assert machine.controllerd.database_owners == {"app-shop": "shop", bag(out, other)["database"]: "shop@another"}
    assert len({grant.database for grant in granted()}) == 2


@pytest.mark.parametrize("is_leader", [True, False])
def test_every_unit_ends_the_grant_of_a_removed_relation_without_a_quorum(machine, served, is_leader):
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


def test_a_lost_secret_is_replaced(machine, served):
    lost = served.get_secret(id=bag(served)["secret-tls"])

    out = again(machine, served, secrets=set(served.secrets) - {lost})

    assert out.get_secret(id=bag(out)["secret-tls"]).tracked_content != lost.tracked_content


def test_a_credential_is_replaced_before_it_expires(machine, served):
    peers = served.get_relations("db-cluster")[0].local_app_data
    peers["applications"] = re.sub(r'"renew":"[-\d]+', '"renew":"2000-01-01', peers["applications"])

    assert bag(again(machine, served))["secret-tls"] != bag(served)["secret-tls"]


def test_a_database_that_a_restored_backup_lacks_is_created_again(machine, served):
    machine.controllerd.database_owners.clear()

    assert bag(again(machine, served)) == bag(served)
    assert machine.controllerd.database_owners == {"app-shop": "shop"}


def test_a_database_of_another_owner_is_not_granted(machine, served):
    machine.controllerd.database_owners["app-shop"] = ""

    out = again(machine, served)

    assert granted() == ()
    assert "secret-tls" not in bag(out)
    assert out.unit_status.message == "database app-shop has another owner: deploy shop under another name"


def test_an_application_waits_while_controllerd_is_of_an_earlier_version(machine):
    machine.controllerd.database_owners = None

    out = relate(machine, SHOP)

    assert "database" not in bag(out)
    assert out.unit_status.message.startswith("shop waits for its database")
    assert machine.controllerd.shown[-1]["clients"] == ""


def test_the_size_limit_is_the_last_valid_option(machine, served):
    for value in (50, 0):
        out = again(machine, served, config={"application-database-mib": value})
        assert granted()[0].max_mib == 50
    assert "set it to 1...5120" in out.unit_status.message


def test_database_names_are_valid_and_differ():
    owners = ["shop", "shop@a", "shop@b", "wal", "my-journal", "x" * 59, "x" * 60, "x" * 61, "controller"]
    names = set(map(databases.database_name, owners))

    assert len(names) == len(owners)
    for name in names:
        check_name(name)
