"""The actions that list, hand over, restore and drop the databases of applications."""

import dataclasses
import json

import pytest
from ops import testing

import paths
from applications import records
from controller.unit.database_records import Record
from controller.unit.failure import Failure, InDoubt
from dbaccessor.network.tls import grants
from fakes.charm_machine import FOUNDED, OWN, SECRET, relation, state
from message_facts import has_facts


def asking(name, **fields):
    data = {"database": fields.pop("database", name), "charm": fields.pop("charm", "webshop")}
    return testing.Relation("controller", remote_app_name=name, remote_app_data=data, **fields)


SHOP = asking("shop")
STORE = asking("store")
BLOG = asking("blog", charm="blog")


class Model:
    """The leader unit through several hooks and actions."""

    def __init__(self, machine):
        self._machine = machine
        self.records = machine.controllerd.databases.records
        self.state = dataclasses.replace(state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=True), secrets={SECRET})

    def relate(self, *added, without=(), runs_hook=True):
        kept = {each for each in self.state.relations if each.id not in {gone.id for gone in without}}
        self.state = dataclasses.replace(self.state, relations={*kept, *added})
        if runs_hook:
            self.state = self._machine.run(self._machine.context.on.update_status(), self.state)

    def run(self, action, **params):
        self.state = self._machine.run(self._machine.context.on.action(action, params=params), self.state)
        return dict(self._machine.context.action_results)

    def refusal(self, action, **params):
        before = dict(self.records)
        with pytest.raises(testing.ActionFailed) as failed:
            self.run(action, **params)
        assert self.records == before
        return failed.value.message

    def told(self, of, key="database"):
        return self.state.get_relation(of.id).local_app_data.get(key)


@pytest.fixture
def model(machine):
    machine.controllerd.serve()
    with machine.controllerd:
        model = Model(machine)
        model.relate(SHOP)
        yield model


def test_the_list_shows_owner_size_limit_and_use(model):
    model.relate(STORE)
    model.relate(without=[STORE])
    model.records["app-old"] = Record(name="app-old", state="dropped")

    results = model.run("list-databases")

    keys = ("name", "owner", "size", "limit", "in-use", "used-by")
    assert [[row[key] for key in keys] for row in json.loads(results["json"])] == [
        ["app-shop", "shop", 3 << 20, 1 << 30, True, ["shop"]],
        ["app-store", "store", 3 << 20, 1 << 30, False, []],
    ]
    assert "request shop  3.0 of 1024 MiB" in results["databases"]


def test_the_command_in_the_status_gives_a_renamed_application_its_data(model):
    model.relate(STORE, without=[SHOP])
    assert model.told(STORE) is None
    action, *words = model.state.unit_status.message.partition("/leader ")[2].partition(",")[0].split()

    model.run(action, **dict(word.split("=") for word in words))

    assert model.told(STORE) == "app-shop"
    assert model.state.unit_status.name != "blocked"
    model.relate(SHOP)
    assert model.told(SHOP) not in (None, "app-shop")


def test_the_operator_can_hand_over_an_empty_database_instead(model):
    model.relate(STORE, without=[SHOP])

    model.run("hand-over-database", database="new", application="store")

    assert model.told(STORE) == "app-store"
    assert model.records["app-shop"].owner == "shop"


def test_a_restored_database_replaces_the_current_one_without_deleting_it(model, tmp_path):
    (tmp_path / "backup.tar").touch()
    credential = model.told(SHOP, "secret-tls")
    restored = model.run("restore-database", file=str(tmp_path / "backup.tar"), database="app-shop")
    assert model.told(SHOP) == "app-shop"
    action, *words = restored["next"].split()[3:]

    results = model.run(action, **dict(word.split("=") for word in words))

    assert results["previous"] == "app-shop"
    assert model.records["app-shop"].state == "ready"
    assert [grant.database for grant in grants.read(paths.STATE_DIR / "tls")] == [restored["database"]]
    assert model.told(SHOP, "secret-tls") != credential
    again = asking("shop")
    model.relate(again, without=[SHOP])
    assert model.told(again) == restored["database"]


@pytest.mark.parametrize(
    ("source", "cause"),
    [({}, "either"), ({"file": "a.tar", "at": "2027-01-08T14:30Z"}, "either"), ({"at": "2027-01-08 14:30"}, "zone")],
)
def test_a_restore_needs_one_source_and_the_zone_of_a_time(model, source, cause):
    assert cause in model.refusal("restore-database", database="app-shop", **source)


def test_a_database_in_use_is_not_handed_over(model):
    model.relate(STORE)

    assert "in use by shop" in model.refusal("hand-over-database", database="app-shop", application="store")


@pytest.mark.parametrize("incomplete", ["restoring", "dropping"])
def test_an_incomplete_database_is_not_handed_over(model, incomplete):
    model.records["app-shop.1"] = Record(name="app-shop.1", state=incomplete)

    assert incomplete in model.refusal("hand-over-database", database="app-shop.1", application="shop")


def test_a_claimed_name_does_not_select_the_receiver(model):
    model.relate(asking("remote-0a", database="shop", remote_model_uuid="another"), without=[SHOP])

    assert "remote-0a" in model.refusal("hand-over-database", database="app-shop", application="shop")


def test_an_application_with_two_databases_needs_the_request(model):
    reports = asking("shop", database="reports")
    model.relate(reports)
    assert "request=reports" in model.refusal("hand-over-database", database="new", application="shop")

    results = model.run("hand-over-database", database="new", application="shop", request="reports")

    assert (model.told(SHOP), model.told(reports)) == ("app-shop", results["database"])


def test_a_database_in_use_is_not_dropped(model):
    assert "in use by shop" in model.refusal("drop-database", database="app-shop", confirm="app-shop")

    model.relate(without=[SHOP])
    model.relate(asking("shop"), runs_hook=False)
    assert "in use by shop" in model.refusal("drop-database", database="app-shop", confirm="app-shop")


def test_a_drop_requires_confirmation_and_the_leader_unit(model):
    model.relate(without=[SHOP])

    for params in ({}, {"confirm": "true"}):
        assert "confirm=app-shop" in model.refusal("drop-database", database="app-shop", **params)
    assert "list-databases" in model.refusal("drop-database", database="controller", confirm="controller")
    model.state = dataclasses.replace(model.state, leader=False)
    assert "/leader" in model.refusal("drop-database", database="app-shop", confirm="app-shop")


def test_a_drop_unblocks_an_application_that_may_own_the_database(model):
    model.relate(STORE, without=[SHOP])

    model.run("drop-database", database="app-shop", confirm="app-shop")

    assert model.records["app-shop"].state == "dropped"
    assert model.told(STORE) == "app-store"


def test_a_new_relation_waits_for_a_missing_database_until_the_operator_gives_a_new_one(model):
    model.relate(without=[SHOP])
    model.records.clear()
    model.relate(again := asking("shop"))
    assert model.told(again) is None
    assert [row["state"] for row in json.loads(model.run("list-databases")["json"])] == ["missing"]

    results = model.run("hand-over-database", database="new", application="shop")

    assert model.told(again) == results["database"] != "app-shop"
    assert [row["state"] for row in json.loads(model.run("list-databases")["json"])] == ["ready"]


def test_a_drop_forgets_a_missing_database(model):
    model.records.clear()
    model.relate(STORE, without=[SHOP])
    assert model.told(STORE) is None

    model.run("drop-database", database="app-shop", confirm="app-shop")

    assert model.told(STORE) == "app-store"


@pytest.mark.parametrize("fate", ["in use", "abandoned", "missing"])
def test_the_next_command_of_a_restore_names_application_and_request(model, monkeypatch, tmp_path, fate):
    (tmp_path / "backup.tar").touch()
    model.relate(reports := asking("shop", database="reports"))
    database = model.told(reports)
    if fate == "abandoned":
        model.run("hand-over-database", database="new", application="shop", request="reports")
    elif fate == "missing":
        saved = model.records.pop(database)
        model.relate()
        monkeypatch.setattr(records, "restore", lambda _file, _database, name, _confirm: saved.copied(name, "then"))

    restored = model.run("restore-database", file=str(tmp_path / "backup.tar"), database=database)

    assert restored["next"].endswith(" application=shop request=reports\n")


def give_the_blogs_database_to_the_shop(model):
    """Hand app-blog over, and return its records from before and after."""
    model.relate(BLOG)
    before = model.records["app-blog"]
    model.relate(without=[BLOG])
    model.run("hand-over-database", application="shop", database="app-blog")
    return before, model.records["app-blog"]


@pytest.mark.parametrize("current_owner", ["blog", "shop"])
def test_the_next_command_never_gives_a_copy_to_another_application(model, monkeypatch, tmp_path, current_owner):
    (tmp_path / "backup.tar").touch()
    of_blog, of_shop = give_the_blogs_database_to_the_shop(model)
    in_backup = of_blog
    if current_owner == "blog":  # A full restore has undone the handover.
        model.records["app-blog"], in_backup = of_blog, of_shop
        model.relate(asking("blog", charm="blog"), STORE, without=[SHOP])
    monkeypatch.setattr(records, "restore", lambda _file, _database, name, _confirm: in_backup.copied(name, "then"))

    restored = model.run("restore-database", file=str(tmp_path / "backup.tar"), database="app-blog")

    assert restored["next"].endswith(" application=APPLICATION\n")


@pytest.mark.parametrize("is_blog_related", [True, False])
def test_a_missing_database_whose_name_has_another_owner_is_listed_and_forgotten(model, is_blog_related):
    of_blog, _ = give_the_blogs_database_to_the_shop(model)
    model.records.clear()
    model.records["app-blog"] = of_blog
    model.relate(STORE, *([asking("blog", charm="blog")] if is_blog_related else []), without=[SHOP])
    assert model.told(STORE) is None
    rows = json.loads(model.run("list-databases")["json"])
    assert [(row["owner"], row["state"], row["in-use"], row["size"] > 0) for row in rows] == [
        ("blog", "ready", is_blog_related, True),
        ("shop", "missing", False, False),
    ]
    refusal = model.refusal("drop-database", database="app-blog", confirm="app-blog")
    assert has_facts(refusal, "forgets", "shop", "keeps", "confirm=missing:app-blog")

    model.run("drop-database", database="app-blog", confirm="missing:app-blog")
    assert "nothing was changed" in model.refusal("drop-database", database="app-blog", confirm="missing:app-blog")

    assert (model.records["app-blog"].owner, model.records["app-blog"].state) == ("blog", "ready")
    assert model.told(STORE) == "app-store"
    assert "missing" not in model.run("list-databases")["databases"]


def test_a_drop_that_was_killed_before_juju_saved_its_changes_can_be_repeated(model):
    model.relate(without=[SHOP])
    model.records["app-shop"] = Record(name="app-shop", state="dropping")
    assert "missing" not in model.run("list-databases")["databases"]

    model.run("drop-database", database="app-shop", confirm="app-shop")

    assert model.records["app-shop"].state == "dropped"


def test_the_next_command_names_no_receiver_unless_the_backup_records_one(model, monkeypatch, tmp_path):
    (tmp_path / "backup.tar").touch()
    monkeypatch.setattr(records, "restore", lambda _, database, name, _confirm: Record(name=database).copied(name, "t"))

    restored = model.run("restore-database", file=str(tmp_path / "backup.tar"), database="app-shop")

    assert restored["next"].endswith(" application=APPLICATION\n")
    assert has_facts(restored["done"], "does not record its owner")


def test_the_next_command_without_a_receiver_fits_any_application(model, tmp_path):
    (tmp_path / "backup.tar").touch()
    model.relate(without=[SHOP])

    restored = model.run("restore-database", file=str(tmp_path / "backup.tar"), database="app-shop")

    assert restored["next"].endswith(" application=APPLICATION\n")


def test_the_status_offers_a_restored_copy_immediately(model, tmp_path):
    (tmp_path / "backup.tar").touch()
    model.records.clear()
    model.relate()

    restored = model.run("restore-database", file=str(tmp_path / "backup.tar"), database="app-shop")

    assert f"database={restored['database']}" in model.state.unit_status.message


def test_a_restore_on_another_unit_triggers_a_hook_on_the_leader_unit(model, tmp_path):
    (tmp_path / "backup.tar").touch()
    model.state = dataclasses.replace(model.state, leader=False)

    restored = model.run("restore-database", file=str(tmp_path / "backup.tar"), database="app-shop")

    (peers,) = model.state.get_relations("db-cluster")
    assert restored["database"] in peers.local_unit_data.values()


def test_the_hand_over_of_a_missing_database_names_the_remedies(model):
    model.records.clear()

    refusal = model.refusal("hand-over-database", database="app-shop", application="shop")

    assert has_facts(refusal, "missing", "restore-database", "database=new")


@pytest.mark.parametrize(
    ("error", "has_begun", "advises"), [(Failure, False, False), (Failure, True, True), (InDoubt, False, True)]
)
def test_a_failed_restore_advises_a_drop_only_if_a_copy_may_exist(model, monkeypatch, error, has_begun, advises):
    def restore(_file, _database, name, _confirm):
        if has_begun:
            model.records[name] = Record(name=name, state="restoring")
        raise error("the reason")

    monkeypatch.setattr(records, "restore", restore)

    with pytest.raises(testing.ActionFailed, match="the reason") as failed:
        model.run("restore-database", file=__file__, database="app-shop")

    assert ("drop" in failed.value.message) == advises


def test_a_restore_names_the_remedy_for_a_missing_file_and_for_a_lost_quorum(model, monkeypatch, tmp_path):
    absent = str(tmp_path / "absent.tar")
    assert has_facts(model.refusal("restore-database", file=absent, database="app-shop"), absent, "juju scp")

    def lose_quorum(*_):
        monkeypatch.setattr(records, "read", lose_quorum)
        raise Failure("no quorum")

    monkeypatch.setattr(records, "restore", lose_quorum)
    assert has_facts(model.refusal("restore-database", file=__file__, database="app-shop"), "no quorum", "drop")


def test_the_list_shows_the_name_that_an_offers_consumer_has_in_its_own_model(model):
    model.records["app-till"] = Record(name="app-till", owner="remote-0a@another", application="till")

    assert "remote-0a@another (till)" in model.run("list-databases")["databases"]


@pytest.mark.parametrize(
    ("action", "params"),
    [
        ("hand-over-database", {"database": "new", "application": "blog"}),
        ("drop-database", {"database": "app-blog", "confirm": "app-blog"}),
    ],
)
def test_an_application_waits_for_a_database_that_only_the_restored_backup_remembers(model, machine, action, params):
    machine.controllerd.databases.missing["app-blog"] = Record(name="app-blog", owner="blog", request="blog")

    model.relate(blog := asking("blog"))

    assert model.told(blog) is None
    assert has_facts(model.state.unit_status.message, "app-blog is missing")
    model.run(action, **params)
    assert model.told(blog) not in (None, "app-blog")
