"""Relations established under 0.6.0 or later keep working with a newer charm and a newer charm library."""

import contextlib
import dataclasses
import gzip
import json
import pickle
import sqlite3
from pathlib import Path

import ops
import pytest
import yaml
from ops import testing

from charms.ha_controller.v0.database import Database, DatabaseRequires
from controller.unit.database_records import Record
from fakes.charm_machine import FOUNDED, OWN, SECRET, relation, state
from message_facts import has_facts

FOLDER = Path(__file__).parents[3] / "golden" / "released-data" / "format-6"
AFTER_A_RESTORE = FOLDER.with_name("format-7")
AFTER_A_PARTIAL_RESTORE = FOLDER.with_name("format-8")
CREDENTIAL = {"tls-cert": "CERT", "tls-key": "KEY"}
PEER_KEYS = ("applications", "database-owners")
DATABASES = {1: "app-shop.20261231t234301", 3: "app-shop.47331a273b23f642", 4: "app-blog"}


def relations_in(*names, folder=FOLDER):
    units = [unit for name in names for unit in yaml.safe_load((folder / name).read_text()).values()]
    return {seen["relation-id"]: seen for unit in units for seen in unit["relation-info"]}


@pytest.fixture(scope="module")
def answers():
    return relations_in("databags-shop.yaml", "databags-journal.yaml")


def take_over(machine, folder):
    """Run two hooks on the sample's relations, with the databases that it grants. Return the state and the grants."""
    bags = {number: seen["application-data"] for number, seen in relations_in("databags.yaml", folder=folder).items()}
    peers = relation(FOUNDED, OWN)
    peers.local_app_data.update({key: bag for key, bag in bags.pop(0).items() if key in PEER_KEYS})
    accesses = json.loads(peers.local_app_data["applications"])
    related = [
        testing.Relation("controller", id=number, remote_app_name=bag["application"], remote_app_data=bag)
        for number, bag in bags.items()
    ]
    for number, access in accesses.items():
        known = {key: access[key] for key in ("owner", "request", "charm")}
        record = Record(name=access["database"], relation=int(number), **known)
        machine.controllerd.databases.records[record.name] = record
    given = dataclasses.replace(
        state(None, "10.0.0.4/24"),
        relations={dataclasses.replace(peers, id=0), *related},
        secrets={SECRET, *(testing.Secret(CREDENTIAL, id=each["secret"], owner="app") for each in accesses.values())},
    )

    machine.controllerd.serve()
    with machine.controllerd:
        for _ in range(2):
            given = machine.run(machine.context.on.update_status(), given)
    return given, accesses


def test_each_relation_keeps_its_database_its_credential_and_its_keys(machine, answers):
    out, accesses = take_over(machine, FOLDER)

    for number, database in DATABASES.items():
        told = out.get_relation(number).local_app_data
        released = answers[number]["application-data"]
        assert (told["database"], told["secret-tls"]) == (database, released["secret-tls"])
        assert told["tls-ca"].endswith(accesses[str(number)]["authority"])
        assert released.keys() <= told.keys()


@pytest.mark.parametrize(
    ("folder", "database"),
    [(AFTER_A_RESTORE, "app-shop.20270102t002259"), (AFTER_A_PARTIAL_RESTORE, "app-shop")],
    ids=["0.7.0", "0.8.0"],
)
def test_a_served_application_keeps_its_database_and_a_waiting_one_gets_no_empty_one(machine, folder, database):
    released = relations_in("databags-shop.yaml", folder=folder)[1]["application-data"]

    out, accesses = take_over(machine, folder)

    shop, blog = (out.get_relation(number).local_app_data for number in (1, 2))
    assert (shop["database"], shop["secret-tls"]) == (database, released["secret-tls"])
    assert shop["tls-ca"].endswith(accesses["1"]["authority"])
    assert released.keys() <= shop.keys()
    assert not {"database", "secret-tls"} & blog.keys()
    assert list(machine.controllerd.databases.records) == [shop["database"]]
    assert out.unit_status.name == "blocked"
    assert has_facts(out.unit_status.message, "app-blog", "missing", "application=blog")


def test_a_credential_from_0_11_0_stays_listed_under_the_digest_in_its_controller_database(machine):
    folder = FOLDER.with_name("format-9")
    released = relations_in("databags-shop.yaml", folder=folder)[1]["application-data"]

    out, _ = take_over(machine, folder)

    shop = out.get_relation(1).local_app_data
    assert (shop["database"], shop["secret-tls"]) == ("app-shop", released["secret-tls"])
    assert released.keys() <= shop.keys()
    assert machine.controllerd.databases.credentials == {
        "7f652ce0bfe31c664b05d417d1bdadb19ab31eb44f2501c28e9e5794403d6ab9"
    }


class Site(ops.CharmBase):
    def __init__(self, framework):
        super().__init__(framework)
        self.databases = {endpoint: DatabaseRequires(self, endpoint) for endpoint in self.meta.requires}


@pytest.fixture
def site():
    requires = {endpoint: {"interface": "controller"} for endpoint in ("controller", "second")}
    return testing.Context(Site, meta={"name": "shop", "requires": requires})


@pytest.mark.parametrize("number", DATABASES)
def test_the_library_reads_the_response_of_a_released_charm(site, answers, number):
    told = answers[number]["application-data"]
    related = testing.Relation(answers[number]["endpoint"], remote_app_data=told)
    given = testing.State(relations={related}, secrets={testing.Secret(CREDENTIAL, id=told["secret-tls"])})

    with site(site.on.upgrade_charm(), given) as manager:
        found = manager.charm.databases[related.endpoint].get_database()

    endpoints = tuple(f"10.77.0.{host}:17666" for host in (10, 14, 15))
    assert found == Database(DATABASES[number], endpoints, told["tls-ca"], "CERT", "KEY")


@pytest.mark.parametrize(
    ("folder", "file", "database", "hosts"),
    [
        (AFTER_A_RESTORE, "databags-shop.yaml", "app-shop.20270102t002259", (10, 13, 14)),
        (AFTER_A_PARTIAL_RESTORE, "databags-shop.yaml", "app-shop", (10, 11, 13)),
        # The last address is only in its own unit's databag.
        (AFTER_A_PARTIAL_RESTORE, "replacing-databags-shop.yaml", "app-shop", (10, 11, 13, 17, 18)),
    ],
    ids=["0.7.0", "0.8.0", "0.8.0 during a replacement"],
)
def test_the_library_finds_a_database_only_for_the_served_application(site, folder, file, database, hosts):
    def get_database(name):
        (seen,) = relations_in(name, folder=folder).values()
        bag = seen["application-data"]
        unit_bags = {int(unit.partition("/")[2]): entry["data"] for unit, entry in seen["related-units"].items()}
        secrets = {testing.Secret(CREDENTIAL, id=bag["secret-tls"])} if "secret-tls" in bag else set()
        related = testing.Relation("controller", remote_app_data=bag, remote_units_data=unit_bags)
        with site(site.on.upgrade_charm(), testing.State(relations={related}, secrets=secrets)) as manager:
            return manager.charm.databases["controller"].get_database()

    shop = get_database(file)

    assert (shop.name, shop.endpoints) == (database, tuple(f"10.77.0.{host}:17666" for host in hosts))
    assert get_database("databags-blog.yaml") is None


@pytest.mark.parametrize("endpoint", ["controller", "second"])
def test_the_released_stored_state_tells_the_library_that_it_had_a_database(site, tmp_path, endpoint):
    (tmp_path / "state.db").write_bytes(gzip.decompress((FOLDER / "shop-unit-state.db.gz").read_bytes()))
    with contextlib.closing(sqlite3.connect(tmp_path / "state.db")) as db:
        stored = [
            testing.StoredState(owner_path=handle.rpartition("/")[0], content=pickle.loads(data))
            for handle, data in db.execute("SELECT handle, data FROM snapshot WHERE handle GLOB 'Site/*'")
        ]
    withdrawn = testing.Relation(endpoint)

    site.run(
        site.on.relation_changed(withdrawn, remote_unit=0), testing.State(relations={withdrawn}, stored_states=stored)
    )

    assert "database_gone" in [event.handle.kind for event in site.emitted_events]
