"""The charm's actions: their results, the state that they leave unchanged, and their failure messages."""

from __future__ import annotations

import dataclasses
import json

import pytest
from ops import testing

from controller.unit import hold
from db_cluster import UnitBag
from fakes.charm_machine import APP, FOUNDED, OWN, SECRET, Machine, app_bag, relation, relation_of, state, with_headline
from message_facts import has_facts, with_facts


def test_get_cluster_returns_flat_results_and_json(machine: Machine):
    machine.controllerd.serve(members=3)

    with machine.controllerd:
        machine.run(machine.context.on.action("get-cluster"), state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    results = machine.context.action_results
    assert results is not None
    assert (results["health"], results["ha"], results["may-lose"]) == ("healthy", "true", "1")
    assert (results["members"], results["voters"], results["leader"]) == ("3", "3", "0")
    assert json.loads(results["json"]) == with_headline(machine.controllerd.status)


def test_get_cluster_leaves_the_json_out_if_asked_to(machine: Machine):
    machine.controllerd.serve()
    action = machine.context.on.action("get-cluster", params={"json": False})

    with machine.controllerd:
        machine.run(action, state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    results = machine.context.action_results
    assert results is not None
    assert "json" not in results
    assert results["health"] == "healthy"


def test_get_cluster_changes_no_status_no_file_and_no_bag(machine: Machine):
    given = dataclasses.replace(
        state(relation(FOUNDED, OWN), "10.0.0.4/24"), unit_status=testing.BlockedStatus("several addresses")
    )
    machine.controllerd.serve()

    with machine.controllerd:
        out = machine.run(machine.context.on.action("get-cluster"), given)

    assert out.unit_status == given.unit_status
    assert relation_of(out) == relation_of(given)
    assert machine.content() == {}


@pytest.mark.parametrize("name", ["get-cluster", "switchover", "pre-refresh-check"])
def test_get_cluster_fails_with_a_remedy_if_controllerd_does_not_respond(machine: Machine, name: str):
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24")

    def reason() -> str:
        with pytest.raises(testing.ActionFailed) as failed:
            machine.run(machine.context.on.action(name), given)
        return failed.value.message

    assert has_facts(reason(), f"{APP}/0", "not set up", "juju status")
    (machine.state_dir / "controller.conf").touch()
    assert "journalctl" in reason()
    hold.hold(machine.state_dir)
    assert f"juju run {APP}/0 start-service" in reason()


def test_a_switchover_hands_leadership_from_this_unit_to_another(machine: Machine):
    machine.controllerd.serve(members=3)

    with machine.controllerd:
        machine.run(machine.context.on.action("switchover"), state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    assert machine.context.action_results == {"result": "controller 1 leads now"}


@pytest.mark.parametrize(
    ("members", "leader", "silent", "reason"),
    [
        (3, "1", None, with_facts("not the database leader", f"juju run {APP}/1 switchover")),
        (3, None, None, "the cluster has no leader"),
        (3, "0", 2, "controller 2 is not responding"),
        (2, "0", None, "with only two controllers, both must keep running"),
    ],
)
def test_unsafe_switchover_is_refused(
    machine: Machine, members: int, leader: str | None, silent: int | None, reason: str
):
    machine.controllerd.serve(members=members, leader=leader)
    if silent is not None:
        machine.controllerd.status["cluster"]["members"][silent]["answers"] = False

    with machine.controllerd, pytest.raises(testing.ActionFailed, match=reason):
        machine.run(machine.context.on.action("switchover"), state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    assert "POST /switchover" not in machine.controllerd.requests


def test_pre_refresh_check_lists_every_obstacle(machine: Machine):
    machine.controllerd.serve(members=3)
    machine.controllerd.status["cluster"]["members"][2]["answers"] = False
    machine.units(0, 1, 2)
    ready = UnitBag(code="c", serves_with="c")
    peers = {"unit1": dataclasses.replace(ready, serves_with="older"), "unit2": UnitBag()}
    check = machine.context.on.action("pre-refresh-check")

    with machine.controllerd, pytest.raises(testing.ActionFailed) as refused:
        machine.run(check, state(relation(FOUNDED, ready, **peers)))
    machine.controllerd.serve(members=3)
    with machine.controllerd:
        machine.run(check, state(relation(FOUNDED, ready, unit1=ready, unit2=ready)))

    silent, outdated, stopped = refused.value.message.split("; ")
    assert has_facts(silent, "controller 2", "not responding", "bring it back up", "remove")
    assert has_facts(outdated, f"{APP}/1", "not restarted")
    assert has_facts(stopped, f"{APP}/2", "stopped", f"juju run {APP}/2 start-service")
    assert machine.context.action_results["result"] == "ready; the units will restart one at a time"
    assert machine.context.action_results["next"].startswith(f"juju refresh {APP} --path")


@pytest.mark.parametrize(("address", "reason"), [("", "no unique address"), ("10.0.0.5", "not joined")])
def test_pre_refresh_check_reports_why_a_unit_has_never_served(machine: Machine, address: str, reason: str):
    machine.controllerd.serve()
    machine.units(0, 1)
    peers = relation(FOUNDED, UnitBag(code="c", serves_with="c"), unit1=UnitBag("1", address, code="c"))

    with machine.controllerd, pytest.raises(testing.ActionFailed) as refused:
        machine.run(machine.context.on.action("pre-refresh-check"), state(peers))

    assert has_facts(refused.value.message, f"{APP}/1", reason)
    assert "restarted" not in refused.value.message


def test_rotate_certificates_runs_on_leader_one_at_a_time(machine: Machine):
    rotate = machine.context.on.action("rotate-certificates")
    machine.units(0, 1)
    given = dataclasses.replace(
        state(relation(FOUNDED, OWN, unit1=UnitBag("1", "10.0.0.5")), "10.0.0.4/24"), secrets={SECRET}
    )

    with pytest.raises(testing.ActionFailed, match=f"juju run {APP}/leader rotate-certificates"):
        machine.run(rotate, dataclasses.replace(given, leader=False, secrets=set()))
    out = machine.run(rotate, given)
    authority = machine.context.action_results["authority"]
    with pytest.raises(testing.ActionFailed, match="the previous rotation has not finished"):
        machine.run(rotate, out)

    assert app_bag(out).pki.authority == authority != FOUNDED.pki.authority
    assert app_bag(out).pki.trusted[1:] == FOUNDED.pki.trusted, "the old certificates still work"


def test_rebuild_cluster_reports_its_outcome_and_forwards_force(machine: Machine):
    machine.controllerd.rebuilt = {"done": True, "reason": "this node is the only member now, left behind: b, c"}
    action = machine.context.on.action("rebuild-cluster", params={"force": True})

    with machine.controllerd:
        machine.run(action, state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    assert has_facts(machine.context.action_results["result"], "only member", "b, c")
    assert machine.controllerd.asked_to_rebuild == [{"force": True}]


def test_a_refused_rebuild_fails_the_action_with_the_reason(machine: Machine):
    machine.controllerd.rebuilt = {"done": False, "reason": "the cluster has a quorum"}

    with machine.controllerd, pytest.raises(testing.ActionFailed, match="the cluster has a quorum"):
        machine.run(machine.context.on.action("rebuild-cluster"), state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    assert machine.controllerd.asked_to_rebuild == [{"force": False}]


def test_registration_goes_to_a_root_only_file_not_the_results(machine: Machine):
    with machine.controllerd:
        machine.run(machine.context.on.action("get-client-config"), state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    results = machine.context.action_results
    assert results is not None
    path = machine.state_dir / "registrations" / "admin"
    assert results == {"user": "admin", "file": str(path), "next": f"juju ssh {APP}/0 sudo cat {path}\n"}
    assert path.read_text() == "hac1_secret\n"
    assert path.stat().st_mode & 0o777 == 0o600


def test_a_registration_that_is_refused_fails_the_action_with_the_reason(machine: Machine):
    machine.controllerd.registration = 400, {"error": "Refused", "reason": "there is no user bob; there are: admin"}
    action = machine.context.on.action("get-client-config", params={"user": "bob"})

    with machine.controllerd, pytest.raises(testing.ActionFailed, match="there are: admin"):
        machine.run(action, state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    assert not (machine.state_dir / "registrations").exists()


@pytest.mark.parametrize("user", ["ann", "a" * 251])
def test_each_user_has_a_registration_file_of_their_own(machine: Machine, user: str):
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24")
    (machine.state_dir / "registration").write_text("hac1_of_0.2.0")

    with machine.controllerd:
        machine.run(machine.context.on.action("get-client-config"), given)
        machine.controllerd.registration = 200, {"registration": "hac1_other", "user": user}
        machine.run(machine.context.on.action("add-user", params={"user": user, "superuser": True}), given)

    assert machine.controllerd.changed_users == [("add", {"user": user, "access": "superuser"})]
    found = {path.name: path.read_text() for path in (machine.state_dir / "registrations").iterdir()}
    assert found == {"admin": "hac1_secret\n", user: "hac1_other\n"}
    assert not (machine.state_dir / "registration").exists()


@pytest.mark.parametrize(
    ("members", "silent", "careful"),
    [(1, 0, "quorum is lost"), (3, 1, "quorum is lost"), (3, 0, "stopping one more"), (5, 0, "")],
)
def test_stop_service_warns_when_it_costs_the_quorum(machine: Machine, members: int, silent: int, careful: str):
    machine.controllerd.serve(members=members)
    machine.controllerd.status["cluster"]["members"][-1]["answers"] = not silent

    with machine.controllerd:
        machine.run(machine.context.on.action("stop-service"), state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    results = machine.context.action_results
    assert results.get("careful", "").startswith(careful) and ("careful" in results) == bool(careful)


def test_a_switchover_with_a_target_runs_on_a_follower(machine: Machine):
    machine.controllerd.serve(leader="2", members=3)
    action = machine.context.on.action("switchover", params={"to": f"{APP}/1"})

    with machine.controllerd:
        machine.run(action, state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    assert machine.context.action_results == {"result": "controller 1 leads now"}


@pytest.mark.parametrize("is_ready", [False, True])
def test_the_next_unit_restarts_only_when_the_workers_have_their_databases(machine: Machine, is_ready: bool):
    machine.controllerd.serve()
    machine.controllerd.status["workers"] = {"ready": is_ready}
    given = state(peers := relation(FOUNDED, OWN), "10.0.0.4/24")

    with machine.controllerd:
        out = machine.run(machine.context.on.start(), given)

    assert ("serves-with" in out.get_relation(peers.id).local_unit_data) == is_ready
    assert out.unit_status.name == ("active" if is_ready else "waiting")


def test_users_are_listed_flat_and_changed_by_name(machine: Machine):
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24")

    with machine.controllerd:
        machine.run(machine.context.on.action("list-users"), given)
        results = dict(machine.context.action_results or {})
        for verb in ("disable", "enable", "remove"):
            machine.run(machine.context.on.action(f"{verb}-user", params={"user": "ann"}), given)
            assert machine.context.action_results == {"name": "ann", "state": verb}

    assert (results["count"], results["users"]) == ("1", "admin  superuser  registered")
    assert json.loads(results["json"]) == machine.controllerd.users
    assert [verb for verb, _ in machine.controllerd.changed_users] == ["disable", "enable", "remove"]


@pytest.mark.parametrize("action", ["get-client-config", "rebuild-cluster"])
def test_action_without_controllerd_fails_with_a_remedy(machine: Machine, action: str):
    with pytest.raises(testing.ActionFailed, match="controller on this machine"):
        machine.run(machine.context.on.action(action), state(relation(FOUNDED, OWN), "10.0.0.4/24"))


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda status: status.pop("cluster"), "not in a cluster"),
        (lambda status: status["cluster"]["members"][2].update(role="spare"), "2 of 3 voters"),
        (lambda status: status.update(workers={"problem": "census fails"}), "census fails"),
        (lambda status: status["cluster"].update(stall={"seconds": 12}, problem="commits have stalled"), "stalled"),
    ],
)
def test_pre_refresh_check_names_the_problem_of_controllerd_even_without_peers(machine: Machine, change, reason: str):
    machine.controllerd.serve(members=3)
    change(machine.controllerd.status)

    with machine.controllerd, pytest.raises(testing.ActionFailed, match=reason):
        machine.run(machine.context.on.action("pre-refresh-check"), state(None))


def test_pre_refresh_check_names_a_second_unit_on_a_machine(machine: Machine):
    machine.units(0, 1)
    given = state(relation(FOUNDED, OWN, unit1=UnitBag(refused=True)))

    with pytest.raises(testing.ActionFailed, match=with_facts("machine", f"remove {APP}/1")):
        machine.run(machine.context.on.action("pre-refresh-check"), given)


@pytest.mark.parametrize(("app", "reason"), [(None, "no CA yet"), (FOUNDED, "new CA has not been created yet")])
def test_rotate_certificates_fails_without_an_authority_or_a_writable_secret(machine: Machine, app, reason: str):
    machine.units(0, 1)
    foreign = dataclasses.replace(SECRET, owner=None)
    given = dataclasses.replace(state(relation(app, OWN), "10.0.0.4/24"), secrets={foreign})

    with pytest.raises(testing.ActionFailed, match=reason):
        machine.run(machine.context.on.action("rotate-certificates"), given)


def test_start_service_fails_if_controllerd_does_not_start(machine: Machine):
    machine.systemd.refuses = True

    with pytest.raises(testing.ActionFailed, match=with_facts("failed to start", "journalctl")):
        machine.run(machine.context.on.action("start-service"), state(None))
