"""The relations to applications that use the API: their databags, secrets and users, through failures."""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Iterator

import ops
import pytest
from ops import testing

from applications import client_relation
from fakes.charm_machine import FOUNDED, OWN, SECRET, Machine, relation, state

BLOG = testing.Relation("controller", interface="controller", remote_app_name="blog")
OTHER = testing.Relation("controller", interface="controller", remote_app_name="blog")


@pytest.fixture
def machine(machine: Machine) -> Iterator[Machine]:
    """The machine of a unit whose node serves."""
    machine.controllerd.serve()
    with machine.controllerd:
        yield machine


def related(*others: testing.RelationBase, leader: bool = True) -> testing.State:
    own = relation(FOUNDED, OWN)
    given = state(own, "10.0.0.4/24", leader=leader)
    return dataclasses.replace(given, relations={own, *others}, secrets={SECRET})


def bag(out: testing.State, of: testing.Relation = BLOG) -> dict[str, str]:
    found = out.get_relation(of.id)
    return dict(found.local_app_data)


def users(machine: Machine) -> set[str]:
    return {str(user["name"]) for user in machine.controllerd.users} - {"admin"}


def login(out: testing.State, of: testing.Relation = BLOG) -> dict[str, str]:
    """Return what the related application finds in its secret."""
    secret = out.get_secret(id=bag(out, of)["user-secret"])
    assert secret.remote_grants == {of.id: {"blog"}}
    return dict(secret.tracked_content)


def test_an_application_gets_addresses_authorities_and_a_user_whose_password_is_only_in_the_secret(machine: Machine):
    out = machine.run(machine.context.on.relation_created(BLOG), related(BLOG))

    told = bag(out)
    assert (told["schema"], told["controller-uuid"], told["ca-cert"]) == ("1", "u-1", "PEM")
    assert json.loads(told["api-endpoints"]) == ["10.0.0.4:17070"]
    assert re.fullmatch(rf"blog-{BLOG.id}-[0-9a-f]{{8}}@relation", told["user"])
    assert login(out)["username"] == told["user"]
    password = login(out)["password"]
    assert len(password) >= 22
    assert machine.controllerd.changed_users == [("add-application", {"user": told["user"], "password": password})]
    assert password not in json.dumps([told, machine.content(), [line.message for line in machine.context.juju_log]])


def test_the_next_hook_updates_the_addresses_and_leaves_the_user(machine: Machine):
    out = machine.run(machine.context.on.relation_created(BLOG), related(BLOG))
    machine.controllerd.client_details[1]["api-endpoints"] = ["10.0.0.4:17070", "10.0.0.5:17070"]

    again = machine.run(machine.context.on.update_status(), out)

    assert json.loads(bag(again)["api-endpoints"]) == ["10.0.0.4:17070", "10.0.0.5:17070"]
    assert {**bag(again), "api-endpoints": ""} == {**bag(out), "api-endpoints": ""}
    assert len(machine.controllerd.changed_users) == 1


def test_applications_with_the_same_name_get_and_lose_separate_users(machine: Machine):
    out = machine.run(machine.context.on.relation_created(BLOG), related(BLOG, OTHER))
    first, second = bag(out, BLOG), bag(out, OTHER)
    assert users(machine) == {first["user"], second["user"]}
    assert login(out, BLOG)["password"] != login(out, OTHER)["password"]

    out = machine.run(machine.context.on.relation_broken(out.get_relation(BLOG.id)), out)

    assert users(machine) == {second["user"]}
    ids = {secret.id for secret in out.secrets}
    assert (first["user-secret"] in ids, second["user-secret"] in ids) == (False, True)


def test_the_user_of_an_application_that_vanished_while_the_unit_was_down_is_removed(machine: Machine):
    out = machine.run(machine.context.on.relation_created(BLOG), related(BLOG))
    peers = out.get_relations("db-cluster")

    out = machine.run(machine.context.on.start(), dataclasses.replace(out, relations=set(peers)))

    assert users(machine) == set()
    assert {secret.id for secret in out.secrets} == {SECRET.id}
    assert [user["name"] for user in machine.controllerd.users] == ["admin"], "no user of an operator is touched"


def test_a_relation_that_is_listed_but_gone_loses_its_user_and_is_granted_nothing(machine: Machine, monkeypatch):
    out = machine.run(machine.context.on.relation_created(BLOG), related(BLOG))
    emptied = dataclasses.replace(out.get_relation(BLOG.id), local_app_data={})
    update = ops.RelationDataContent.update

    def refuse(bag, *values):
        if bag.relation.id == BLOG.id:
            raise ops.RelationNotFoundError
        update(bag, *values)

    monkeypatch.setattr(ops.RelationDataContent, "update", refuse)
    given = dataclasses.replace(out, relations={*out.get_relations("db-cluster"), emptied})

    out = machine.run(machine.context.on.config_changed(), given)

    assert users(machine) == set()
    assert {secret.id for secret in out.secrets} == {SECRET.id}
    assert "related applications" not in out.unit_status.message


def test_a_user_that_is_missing_in_the_database_comes_back_with_the_same_password(machine: Machine):
    out = machine.run(machine.context.on.relation_created(BLOG), related(BLOG))
    machine.controllerd.users.pop()

    again = machine.run(machine.context.on.update_status(), out)

    assert bag(again) == bag(out)
    first, second = machine.controllerd.changed_users
    assert first == second


def test_after_a_failed_hook_the_next_one_creates_another_user(machine: Machine):
    machine.run(machine.context.on.relation_created(BLOG), related(BLOG))
    (lost,) = users(machine)

    # Juju has dropped everything that the failed hook wrote.
    out = machine.run(machine.context.on.relation_created(BLOG), related(BLOG))

    assert users(machine) == {bag(out)["user"]}
    assert bag(out)["user"] != lost
    assert login(out)["username"] == bag(out)["user"]


def test_only_the_leader_creates_users(machine: Machine):
    out = machine.run(machine.context.on.relation_created(BLOG), related(BLOG, leader=False))

    assert bag(out) == {}
    assert machine.controllerd.changed_users == []


def test_a_cluster_without_a_leader_does_not_delay_the_hook(machine: Machine):
    machine.controllerd.serve(leader=None)

    machine.run(machine.context.on.relation_created(BLOG), related(BLOG))

    assert "GET /users" not in machine.controllerd.requests


def test_shown_has_the_clients_digest_only_while_a_relation_exists(machine: Machine):
    out = machine.run(machine.context.on.relation_created(BLOG), related(BLOG))
    assert machine.controllerd.shown[-1]["clients"] == "d1"

    machine.run(machine.context.on.relation_broken(out.get_relation(BLOG.id)), out)
    assert "clients" not in machine.controllerd.shown[-1]


def test_a_user_that_cannot_be_removed_yet_is_removed_by_another_hook_soon(machine: Machine):
    out = machine.run(machine.context.on.relation_created(BLOG), related(BLOG))
    machine.controllerd.users_trouble = (503, {"error": "NotReady", "reason": "no answer in time"})

    out = machine.run(machine.context.on.relation_broken(out.get_relation(BLOG.id)), out)
    assert (len(users(machine)), machine.controllerd.shown[-1]["clients"]) == (1, ""), "it asks for another hook"

    machine.controllerd.users_trouble = None
    peers = set(out.get_relations("db-cluster"))
    machine.run(machine.context.on.update_status(), dataclasses.replace(out, relations=peers))
    assert users(machine) == set()


@pytest.mark.parametrize(("code", "is_shown"), [(503, False), (400, True)])
def test_an_application_waits_until_controllerd_can_answer(machine: Machine, code: int, is_shown: bool):
    machine.controllerd.client_details = (
        code,
        {"error": "NotReady" if code == 503 else "Refused", "reason": "the API\nis not \x1b[2Kserved"},
    )

    out = machine.run(machine.context.on.relation_created(BLOG), related(BLOG))

    assert bag(out) == {}
    assert machine.controllerd.shown[-1]["clients"] == "", "it asks for another hook"
    waiting = testing.WaitingStatus(r"related applications are waiting for API access: the API is not \x1b[2Kserved")
    assert (out.unit_status == waiting) == is_shown
    logged = [line.message for line in machine.context.juju_log if "users of related applications" in line.message]
    assert [line for line in logged if not line.isprintable() or r"\x1b[2Kserved" not in line] == []
    assert logged


@pytest.mark.parametrize(
    ("application", "begins"),
    [
        ("blog", "blog-7-"),
        ("remote-0f3a", "remote-0f3a-7-"),
        ("x" * 300, "x" * 60 + "-7-"),
        ("é/../;", "application-7-"),
    ],
)
def test_new_name_is_valid_for_any_application_name(application: str, begins: str):
    name = client_relation.new_name(application, 7)

    assert name.startswith(begins)
    assert re.fullmatch(r"[a-z0-9][a-z0-9-]{0,250}@relation", name)
