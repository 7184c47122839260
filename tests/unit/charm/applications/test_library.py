"""The charm library for applications, and the example that uses it."""

import dataclasses
from pathlib import Path
from unittest import mock

import ops
import pytest
import yaml
from ops import testing
from scenario.mocking import _MockModelBackend

import dbaccessor
from charms.ha_controller.v0.database import Database, DatabaseRequires

EXAMPLE = Path(__file__).parents[4] / "docs" / "examples" / "shop"
SECRET = testing.Secret({"tls-cert": "CERT", "tls-key": "KEY"})
TOLD = {"database": "app-shop", "endpoints": "10.0.0.4:1,[fd00::5]:1", "tls-ca": "CA", "secret-tls": SECRET.id}
RELATION = testing.Relation("db", remote_app_data=TOLD)
DATABASE = Database("app-shop", ("10.0.0.4:1", "[fd00::5]:1"), "CA", "CERT", "KEY")


class Consumer(ops.CharmBase):
    def __init__(self, framework):
        super().__init__(framework)
        self.seen = []
        self.controller = DatabaseRequires(self, "db")
        framework.observe(self.controller.on.database_changed, self._record)
        framework.observe(self.controller.on.database_gone, self._record)

    def _record(self, event):
        self.seen.append((event.handle.kind, self.controller.get_database()))


@pytest.fixture
def context():
    return testing.Context(Consumer, meta={"name": "shop", "requires": {"db": {"interface": "controller"}}})


def seen(context, event, relation=RELATION, secrets=(SECRET,)):
    with context(event, testing.State(relations={relation}, secrets=secrets)) as manager:
        manager.run()
        return manager.charm.seen


@pytest.mark.parametrize("is_leader", [True, False])
def test_the_leader_requests_a_database_on_a_relation_that_predates_the_library(context, is_leader):
    for event in (context.on.relation_created(RELATION), context.on.upgrade_charm()):
        out = context.run(event, testing.State(relations={RELATION}, leader=is_leader))

        assert out.get_relation(RELATION.id).local_app_data.get("database") == ("shop" if is_leader else None)


def test_endpoints_include_units_that_the_leader_has_not_published(context):
    units = {0: {"endpoint": "10.0.0.4:1"}, 1: {}, 2: {"endpoint": "10.0.0.6:1"}}
    relation = dataclasses.replace(RELATION, remote_units_data=units)

    ((_, database),) = seen(context, context.on.relation_changed(relation, remote_unit=2), relation)

    assert database.endpoints == (*DATABASE.endpoints, "10.0.0.6:1")


def relate_through_an_offer(context, stored=()):
    """Return the request of a leader unit with this stored state, and the state after its hook."""
    offer = testing.Relation("db", remote_model_uuid="another")
    given = testing.State(relations={offer}, stored_states=stored, leader=True)
    out = context.run(context.on.relation_created(offer), given)
    return out.get_relation(offer.id).local_app_data, out


def test_each_relation_of_one_deployment_sends_the_same_id_without_a_secret(context):
    first, out = relate_through_an_offer(context)

    assert (first["database"], first["application"], first["charm"]) == ("shop", "shop", "shop")
    assert relate_through_an_offer(context, out.stored_states)[0] == first
    assert relate_through_an_offer(context)[0]["application-id"] != first["application-id"]
    assert not out.secrets


def test_a_later_leader_sends_the_id_that_the_controllers_echoed(context):
    answered = testing.Relation("db", remote_app_data=TOLD | {"application-id": "ours"})
    given = testing.State(relations={answered}, secrets={SECRET})
    out = context.run(context.on.relation_changed(answered, remote_unit=0), given)

    assert relate_through_an_offer(context, out.stored_states)[0]["application-id"] == "ours"


def test_a_new_leader_keeps_the_id_of_an_existing_relation(context):
    offer = testing.Relation("db", remote_model_uuid="another", local_app_data={"application-id": "ours"})

    out = context.run(context.on.leader_elected(), testing.State(relations={offer}, leader=True))

    assert out.get_relation(offer.id).local_app_data["application-id"] == "ours"


@pytest.mark.parametrize("is_upgraded", [True, False])
def test_a_withdrawn_database_is_gone(context, is_upgraded):
    first = context.on.upgrade_charm() if is_upgraded else context.on.relation_changed(RELATION, remote_unit=0)
    state = context.run(first, testing.State(relations={RELATION}, secrets={SECRET}))
    withdrawn = dataclasses.replace(RELATION, remote_app_data={"user": "shop"})

    for _ in range(2):
        state = dataclasses.replace(state, relations={withdrawn})
        state = context.run(context.on.relation_changed(withdrawn, remote_unit=0), state)

    assert [event.handle.kind for event in context.emitted_events].count("database_gone") == 1


def test_a_secret_that_is_granted_late_is_announced_once(context):
    state = context.run(context.on.relation_changed(RELATION, remote_unit=0), testing.State(relations={RELATION}))
    state = context.run(context.on.update_status(), state)
    state = dataclasses.replace(state, secrets={SECRET})

    for _ in range(2):
        state = context.run(context.on.update_status(), state)

    assert [event.handle.kind for event in context.emitted_events].count("database_changed") == 1


def test_the_events_follow_the_relation(context):
    assert seen(context, context.on.relation_changed(RELATION, remote_unit=0)) == [("database_changed", DATABASE)]
    assert seen(context, context.on.relation_broken(RELATION)) == [("database_gone", None)]


def test_the_databag_of_a_released_charm_is_read(context):
    sample = Path(__file__).parents[3] / "golden" / "released-data" / "format-5" / "databags-shop.yaml"
    told = yaml.safe_load(sample.read_text())["shop/0"]["relation-info"][0]["application-data"]
    relation = dataclasses.replace(RELATION, remote_app_data=told | {"secret-tls": SECRET.id})
    endpoints = tuple(f"10.77.0.{host}:17666" for host in (10, 11, 12))

    events = seen(context, context.on.relation_changed(relation, remote_unit=0), relation)

    assert events == [("database_changed", Database("app-shop", endpoints, told["tls-ca"], "CERT", "KEY"))]


def test_there_is_no_event_without_the_fields_or_the_secret(context):
    only_api = dataclasses.replace(RELATION, remote_app_data={"user": "shop"})

    assert seen(context, context.on.relation_changed(only_api, remote_unit=0), only_api) == []
    assert seen(context, context.on.relation_changed(RELATION, remote_unit=0), secrets=()) == []


def test_write_leaves_private_files_and_returns_the_url(tmp_path):
    url = DATABASE.write(tmp_path / "a&b")

    assert url == f"dbaccessor:///app-shop?tls={tmp_path}/a%26b"
    assert {path.name: path.read_text() for path in (tmp_path / "a&b").iterdir()} == DATABASE.files
    assert (tmp_path / "a&b" / "key.pem").stat().st_mode & 0o777 == 0o600
    assert "KEY" not in repr(DATABASE)


def test_the_example_is_short_and_requires_this_version():
    assert len((EXAMPLE / "src" / "charm.py").read_text().splitlines()) < 100
    assert f"dbaccessor-{dbaccessor.__version__}-" in (EXAMPLE / "requirements.txt").read_text()


@pytest.mark.needs("root")
def test_write_gives_the_files_to_the_user(tmp_path):
    DATABASE.write(tmp_path, user=1234)

    assert {(tmp_path / name).stat().st_uid for name in DATABASE.files} == {1234}


@pytest.mark.parametrize("command", ["relation_get", "secret_get"])
def test_only_a_refusal_from_juju_counts_as_no_database(context, command):
    changed = context.on.relation_changed(RELATION, remote_unit=0)

    with mock.patch.object(_MockModelBackend, command, side_effect=ops.ModelError("permission denied")) as juju:
        assert seen(context, changed) == []
        juju.side_effect = ops.ModelError("connection is shut down")
        with pytest.raises(testing.errors.UncaughtCharmError, match="shut down"):
            context.run(changed, testing.State(relations={RELATION}))


def test_a_failed_request_fails_the_hook_unless_the_relation_is_gone(context):
    with mock.patch.object(_MockModelBackend, "relation_set", side_effect=ops.RelationNotFoundError) as juju:
        assert relate_through_an_offer(context)[0] == {}
        juju.side_effect = ops.ModelError("connection is shut down")
        with pytest.raises(testing.errors.UncaughtCharmError, match="shut down"):
            relate_through_an_offer(context)


def test_the_id_is_sent_if_juju_cannot_identify_the_remote_model(context):
    with mock.patch.object(_MockModelBackend, "relation_model_get", side_effect=ops.ModelError("unknown command")):
        assert relate_through_an_offer(context)[0]["application-id"]
