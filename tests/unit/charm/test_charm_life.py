"""A unit of the charm from install to remove: its service, its leaving, its statuses, and hooks that run again."""

import contextlib
import dataclasses
import datetime
import json
import os
import socket
import tempfile
import time
from pathlib import Path

import ops
import pytest
from ops import testing

import controlsocket
import paths
import workload
from charmmachine import (
    APP,
    FOUNDED,
    OWN,
    REQUEST,
    Machine,
    app_bag,
    on_disk,
    own_bag,
    relation,
    relation_of,
    state,
    with_relation,
)
from dbcluster import UnitBag
from refresh import restarts
from tls import certificates

RESTART = "restart ha-controller.service"

# The service.


def test_install_makes_the_service_and_hactl_and_starts_nothing(machine: Machine):
    machine.run(machine.context.on.install(), state(None))

    at_boot = "system/multi-user.target.wants/ha-controller.service"
    assert set(machine.content()) == {"bin/hactl", "system/ha-controller.service", at_boot}
    assert machine.systemd.calls == ["daemon-reload"]


def test_the_start_hook_starts_the_service(machine: Machine):
    machine.run(machine.context.on.install(), state(None))

    machine.run(machine.context.on.start(), state(relation(), "10.0.0.4/24"))

    assert machine.systemd.running


def test_after_a_reboot_the_start_hook_lets_the_node_start_and_waits_for_it(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
):
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False)
    machine.run(machine.context.on.start(), given)
    paths.START_PERMIT.unlink()
    machine.systemd.calls.clear()
    monkeypatch.setattr("controlsocket.SERVING_TIMEOUT_SECONDS", 5.0)
    machine.controllerd.serves_after = 3

    with machine.controllerd:
        out = machine.run(machine.context.on.start(), given)

    assert paths.START_PERMIT.exists()
    assert machine.systemd.calls == [], "the service has run since the boot"
    assert out.unit_status == ops.ActiveStatus("leader, 1/1 nodes")


def test_a_refresh_restarts_the_service_when_its_code_changed(machine: Machine):
    given = state(relation(), "10.0.0.4/24")
    machine.run(machine.context.on.start(), given)
    (machine.charm_dir / "lib" / "controller" / "daemon.py").write_text("version = 2\n")
    machine.systemd.calls.clear()

    machine.run(machine.context.on.upgrade_charm(), given)

    assert machine.systemd.calls == ["daemon-reload", "restart ha-controller.service"]


@pytest.mark.parametrize("fails", ["daemon-reload", "set_ports"])
def test_pending_restart_survives_a_failed_hook(machine: Machine, monkeypatch: pytest.MonkeyPatch, fails: str):
    given = state(relation(), "10.0.0.4/24")
    machine.run(machine.context.on.start(), given)
    (machine.charm_dir / "lib" / "controller" / "daemon.py").write_text("version = 2\n")

    def refuse(*_: object) -> None:
        raise RuntimeError(fails)

    with monkeypatch.context() as now:
        if fails == "set_ports":
            now.setattr(ops.Unit, "set_ports", refuse)
        else:
            now.setattr(machine.systemd, "daemon_reload", refuse)
        with pytest.raises(testing.errors.UncaughtCharmError):
            machine.run(machine.context.on.upgrade_charm(), given)
    machine.systemd.calls.clear()
    machine.run(machine.context.on.upgrade_charm(), given)
    machine.run(machine.context.on.config_changed(), given)

    assert machine.systemd.calls == ["daemon-reload", "restart ha-controller.service"]


def refreshed(machine: Machine, number: int) -> tuple[testing.State, testing.State]:
    """Unit `number` of three served, then its code changed. Return its state then, and after its upgrade-charm."""
    numbers = [n for n in range(3) if n != number]
    pki, _, _ = certificates.issue(
        certificates.PublishedCertificates(),
        None,
        {str(number): certificates.CertificateRequest(REQUEST)},
        (),
        datetime.datetime.now(datetime.UTC),
    )
    ids = {str(n): f"{APP}/{n}" for n in range(3)}
    addresses = {str(n): f"10.0.0.{n + 4}" for n in range(3)}
    app = dataclasses.replace(FOUNDED, addresses=addresses, units=ids, pki=pki)
    machine.be_unit(number)
    machine.units(0, 1, 2)
    machine.controllerd.serve(members=3, here=number)
    old = UnitBag(code=workload.code_digest(machine.charm_dir), serves_with=workload.code_digest(machine.charm_dir))
    bags = {f"unit{n}": dataclasses.replace(old, controller_id=str(n)) for n in numbers}
    peers = relation(app, UnitBag(str(number), "10.0.0.4"), **bags)
    served = machine.run(machine.context.on.start(), state(peers, "10.0.0.4/24", leader=False))
    (machine.charm_dir / "lib" / "controller" / "daemon.py").write_text("version = 2\n")
    machine.systemd.calls.clear()
    return served, machine.run(machine.context.on.upgrade_charm(), served)


def test_only_one_of_three_refreshed_units_restarts_first(monkeypatch: pytest.MonkeyPatch):
    calls: list[list[str]] = []
    said: list[str] = []
    for number in range(3):
        machine = Machine(Path(tempfile.mkdtemp()), monkeypatch)
        with machine.controllerd:
            served, out = refreshed(machine, number)
        assert own_bag(served).serves_with == own_bag(served).code != own_bag(out).code
        assert own_bag(out).serves_with == (own_bag(out).code if number == 0 else "")
        calls.append(machine.systemd.calls)
        said.append(f"{out.unit_status.name}: {out.unit_status.message}")

    assert calls == [["daemon-reload", "restart ha-controller.service"], ["daemon-reload"], ["daemon-reload"]]
    assert said[1:] == [f"waiting: restart pending: {APP}/0 first, for at most 10 minutes"] * 2


def test_unit_restarts_once_the_previous_unit_serves(machine: Machine):
    with machine.controllerd:
        _, out = refreshed(machine, 1)
        assert machine.systemd.calls == ["daemon-reload"]
        given = first_serves(out)
        event = machine.context.on.relation_changed(relation_of(given), remote_unit=0)
        after = machine.run(event, given)
        machine.run(machine.context.on.update_status(), after)

    assert machine.systemd.calls.count("restart ha-controller.service") == 1
    assert own_bag(after).serves_with == own_bag(after).code
    assert after.unit_status == ops.ActiveStatus("voter, 3/3 nodes")


def first_serves(out: testing.State, **config: str | int) -> testing.State:
    """The state in which unit 0 serves with the new code."""
    new = dataclasses.replace(own_bag(out), controller_id="0", serves_with=own_bag(out).code)
    first = {key: value for key, value in new.dump().items() if value}
    given = with_relation(out, peers_data={**relation_of(out).peers_data, 0: first})
    return dataclasses.replace(given, config=dict(config))


def test_paused_refresh_continues_after_resume_refresh(machine: Machine):
    with machine.controllerd:
        _, out = refreshed(machine, 1)
        given = first_serves(out, **{"pause-after-unit-refresh": "first"})
        long_ago = time.time() - restarts.DEADLINE_SECONDS
        os.utime(machine.state_dir / "restart-due", (long_ago, long_ago))

        paused = machine.run(machine.context.on.update_status(), given)

        assert paused.unit_status == ops.BlockedStatus(
            f"restart pending: paused after {APP}/0; to go on: juju run {APP}/1 resume-refresh"
        )
        assert (workload.due_seconds() or 0) < 60, "a pause must not use up the wait for the margin"
        assert RESTART not in machine.systemd.calls

        after = machine.run(machine.context.on.action("resume-refresh"), paused)
        assert machine.systemd.calls[-1] == RESTART
        assert own_bag(after).serves_with == own_bag(after).code
        with pytest.raises(testing.ActionFailed, match="no restart is pending"):
            machine.run(machine.context.on.action("resume-refresh"), after)


@pytest.mark.parametrize("pause", ["first", "none"])
def test_unlimited_wait_does_not_consume_the_missing_voter_deadline(machine, monkeypatch, pause):
    monkeypatch.setattr(restarts, "PATIENCE_SECONDS", 0.0)
    on = machine.context.on
    with machine.controllerd:
        _, out = refreshed(machine, 1)
        machine.run(on.update_status(), first_serves(out, **{"pause-after-unit-refresh": "first"}))
        machine.controllerd.status["cluster"]["members"][2]["answers"] = False
        now = time.time()
        monkeypatch.setattr(time, "time", lambda: now + 3600)

        if pause == "first":
            with pytest.raises(testing.ActionFailed, match="has not restarted yet"):
                machine.run(on.action("resume-refresh"), first_serves(out, **{"pause-after-unit-refresh": pause}))
        else:
            waiting = machine.run(on.config_changed(), first_serves(out))
            assert waiting.unit_status == ops.WaitingStatus("restart pending: the quorum would be lost")
        assert RESTART not in machine.systemd.calls

        machine.run(on.update_status(), first_serves(out))
        assert RESTART in machine.systemd.calls, "the count has begun, and ten minutes are over on this clock"


def test_refresh_pauses_although_a_process_restarted_early(machine: Machine):
    with machine.controllerd:
        _, out = refreshed(machine, 1)
        machine.controllerd.status["code"] = own_bag(out).code
        given = first_serves(out, **{"pause-after-unit-refresh": "first"})

        paused = machine.run(machine.context.on.update_status(), given)
        assert own_bag(paused).serves_with == "", "the next unit waits"

        after = machine.run(machine.context.on.action("resume-refresh"), paused)
        assert own_bag(after).serves_with == own_bag(after).code

    assert RESTART not in machine.systemd.calls


def test_resume_refresh_fails_when_it_is_another_units_turn(machine: Machine):
    with machine.controllerd:
        _, out = refreshed(machine, 1)
        with pytest.raises(testing.ActionFailed, match="has not restarted yet: this unit's status says why"):
            machine.run(machine.context.on.action("resume-refresh"), out)

    assert RESTART not in machine.systemd.calls


def test_reverted_refresh_does_not_restart_a_unit_on_old_code(machine: Machine):
    module = machine.charm_dir / "lib" / "controller" / "daemon.py"
    before = module.read_text()
    with machine.controllerd:
        served, out = refreshed(machine, 1)
        assert workload.due_seconds() is not None
        machine.controllerd.status["code"] = own_bag(served).code
        module.write_text(before)

        after = machine.run(machine.context.on.upgrade_charm(), out)

    assert RESTART not in machine.systemd.calls
    assert own_bag(after).serves_with == own_bag(after).code == own_bag(served).code
    assert after.unit_status == ops.ActiveStatus("voter, 3/3 nodes")


def test_unit_restarts_at_deadline_if_previous_unit_is_silent(machine: Machine):
    with machine.controllerd:
        _, out = refreshed(machine, 1)
        long_ago = time.time() - restarts.DEADLINE_SECONDS
        os.utime(machine.state_dir / "restart-due", (long_ago, long_ago))
        machine.run(machine.context.on.update_status(), out)

    assert machine.systemd.calls.count("restart ha-controller.service") == 1


@pytest.mark.parametrize("dying", [(0,), ()], ids=["leaving", "removed"])
def test_restart_does_not_wait_for_a_leaving_unit(machine: Machine, dying: tuple[int, ...]):
    with machine.controllerd:
        _, out = refreshed(machine, 1)
        machine.units(1, 2, dying=dying)
        machine.run(machine.context.on.update_status(), out)

    assert machine.systemd.calls.count("restart ha-controller.service") == 1


def test_stopped_controllerd_starts_with_new_code_at_once(machine: Machine):
    with machine.controllerd:
        _, out = refreshed(machine, 1)
        machine.systemd.running = False
        after = machine.run(machine.context.on.update_status(), out)

    assert machine.systemd.calls[-1] == "start ha-controller.service"
    assert own_bag(after).serves_with == own_bag(after).code


@pytest.mark.parametrize(("answers", "restarts_done"), [(5, 1), (0, 0)], ids=["elected", "never elected"])
def test_refresh_hook_waits_out_an_election_before_restarting(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, answers: int, restarts_done: int
):
    monkeypatch.setattr(restarts, "UNWELL_SECONDS", 60.0)
    monkeypatch.setattr(restarts, "PATIENCE_SECONDS", 30.0 if answers else 0.5)
    monkeypatch.setattr("refresh.turns.POLL_SECONDS", 0.05)
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False)
    machine.run(machine.context.on.start(), given)
    machine.controllerd.serve(leader=None, members=3)
    machine.controllerd.serves_after = answers
    (machine.charm_dir / "lib" / "controller" / "daemon.py").write_text("version = 2\n")

    with machine.controllerd:
        out = machine.run(machine.context.on.upgrade_charm(), given)

    assert machine.systemd.calls.count("restart ha-controller.service") == restarts_done
    assert machine.controllerd.requests.count("GET /status") >= 5
    pending = ops.WaitingStatus("restart pending: no leader")
    assert pending in machine.context.unit_status_history or not answers, (
        "the status must show the pending restart while the hook waits"
    )
    assert (out.unit_status == pending) is not bool(answers)


def test_a_refresh_restarts_nothing_when_the_code_is_the_same(machine: Machine):
    given = state(relation(), "10.0.0.4/24")
    machine.run(machine.context.on.start(), given)
    machine.systemd.calls.clear()

    machine.run(machine.context.on.upgrade_charm(), given)

    assert machine.systemd.calls == []


def test_failed_service_start_blocks_and_keeps_the_databag_writes(machine: Machine):
    machine.systemd.refuses = True

    out = machine.run(machine.context.on.start(), state(relation(), "10.0.0.4/24"))

    assert isinstance(out.unit_status, ops.BlockedStatus)
    assert "journalctl -u ha-controller.service" in out.unit_status.message
    assert own_bag(out).address == "10.0.0.4"


def test_reload_is_posted_only_when_the_conf_changed(machine: Machine):
    machine.controllerd.serve()
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False)

    with machine.controllerd:
        out = machine.run(machine.context.on.config_changed(), given)
        machine.run(machine.context.on.config_changed(), out)

    assert machine.controllerd.requests.count("POST /reload") == 1


def test_hook_waits_after_reload_and_publishes_the_db_state(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("controlsocket.SERVING_TIMEOUT_SECONDS", 5.0)
    machine.controllerd.serves_after = 3

    with machine.controllerd:
        out = machine.run(
            machine.context.on.config_changed(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False)
        )

    assert out.unit_status == ops.ActiveStatus("leader, 1/1 nodes")
    assert json.loads(own_bag(out).db_state) == machine.controllerd.db_state


def test_hook_does_not_wait_if_conf_omits_the_unit(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("controlsocket.SERVING_TIMEOUT_SECONDS", 60.0)
    others = dataclasses.replace(FOUNDED, addresses={"1": "10.0.0.5"})

    out = machine.run(machine.context.on.config_changed(), state(relation(others, OWN), "10.0.0.4/24", leader=False))

    assert out.unit_status == ops.WaitingStatus("waiting for the leader to publish this unit's address")


# Leaving.


def test_a_departing_unit_publishes_and_renders_nothing_not_even_as_leader(machine: Machine):
    machine.units(1, dying=(0,))
    given = state(relation(FOUNDED, unit1=UnitBag("1", "10.0.0.9")), "10.0.0.4/24")

    out = machine.run(machine.context.on.update_status(), given)

    assert relation_of(out) == relation_of(given)
    assert machine.content() == {}
    assert out.unit_status == ops.MaintenanceStatus("leaving the cluster")


def test_departing_unit_posts_unit_leaves_to_controllerd(machine: Machine):
    machine.units(1, dying=(0,))
    with machine.controllerd:
        machine.controllerd.serve()
        machine.run(machine.context.on.update_status(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    assert "POST /unit-leaves" in machine.controllerd.requests


@pytest.mark.parametrize("member", [True, False])
def test_departing_member_runs_after_reboot_until_it_has_left(machine: Machine, member: bool):
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24")
    machine.run(machine.context.on.start(), given)
    if member:
        (machine.state_dir / "identity.json").write_text(json.dumps({"cluster-uuid": FOUNDED.cluster_uuid}))
    machine.units(1, dying=(0,))
    machine.systemd.running = False
    machine.systemd.calls.clear()

    departing = machine.context.on.relation_departed(relation_of(given), remote_unit=1, departing_unit=0)
    machine.run(departing, given)
    started = ["start ha-controller.service"] if member else []
    assert machine.systemd.calls == started

    machine.systemd.running = False  # Once more, between two hooks.
    with machine.controllerd:
        machine.controllerd.serve(members=2)
        machine.run(machine.context.on.stop(), state(None))

    assert machine.systemd.calls == [*started * 2, *["stop ha-controller.service"] * member]
    assert machine.controllerd.requests[-1] == "POST /leave"


def test_unit_seeing_its_own_relation_departed_publishes_nothing(machine: Machine):
    machine.be_unit(1)
    machine.units(0, 1)  # Goal-state may be older than the event.
    peers = relation(FOUNDED, unit0=UnitBag("0", "10.0.0.9"))
    given = state(peers, "10.0.0.5/24")
    event = machine.context.on.relation_departed(peers, remote_unit=0, departing_unit=1)

    out = machine.run(event, given)

    assert relation_of(out).local_app_data == peers.local_app_data
    assert machine.content() == {}


def test_the_departure_of_another_unit_is_published_by_the_leader(machine: Machine):
    peers = relation(FOUNDED, OWN)
    event = machine.context.on.relation_departed(peers, remote_unit=1, departing_unit=1)

    out = machine.run(event, state(peers, "10.0.0.4/24"))

    assert app_bag(out).departed == ("1",)
    assert app_bag(out).addresses == {"0": "10.0.0.4"}
    assert on_disk(machine).departed == ("1",)


def test_stop_leaves_the_cluster_and_then_stops_the_service(machine: Machine):
    machine.run(machine.context.on.start(), state(relation(), "10.0.0.4/24"))
    machine.systemd.calls.clear()

    with machine.controllerd:
        out = machine.run(machine.context.on.stop(), state(None))

    assert machine.controllerd.requests == ["GET /status", "POST /leave"]
    assert machine.systemd.calls == ["stop ha-controller.service"]
    leaving, stopped = ops.MaintenanceStatus("leaving the cluster"), ops.MaintenanceStatus("controllerd stopped")
    assert (machine.context.unit_status_history[-1], out.unit_status) == (leaving, stopped)


def test_stop_continues_when_controllerd_does_not_answer(machine: Machine):
    machine.run(machine.context.on.start(), state(relation(), "10.0.0.4/24"))

    machine.run(machine.context.on.stop(), state(None))

    assert not machine.systemd.running
    assert any("did not leave the cluster" in line.message for line in machine.context.juju_log)


def test_remove_takes_the_service_away_and_keeps_the_data_aside(machine: Machine):
    machine.run(machine.context.on.start(), state(relation(), "10.0.0.4/24"))
    (machine.state_dir / "precious").write_text("data")

    machine.run(machine.context.on.remove(), state(None))
    machine.run(machine.context.on.remove(), state(None))

    assert not machine.systemd.running
    (aside,) = machine.content()
    assert aside.startswith("state.removed-")
    assert aside.endswith("/precious")


# Statuses and version.


def test_active_means_a_member_of_a_cluster_with_a_leader(machine: Machine):
    machine.controllerd.serve(members=3)

    with machine.controllerd:
        out = machine.run(
            machine.context.on.update_status(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False)
        )

    assert out.unit_status == ops.ActiveStatus("leader, 3/3 nodes")
    assert out.workload_version == "0.3.0"


def test_without_a_leader_the_unit_is_not_active(machine: Machine):
    machine.controllerd.serve(leader=None)

    with machine.controllerd:
        out = machine.run(
            machine.context.on.update_status(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False)
        )

    assert isinstance(out.unit_status, ops.WaitingStatus)


def test_leader_sets_the_app_status_from_the_cluster(machine: Machine):
    machine.controllerd.serve(members=3)

    with machine.controllerd:
        out = machine.run(machine.context.on.update_status(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=True))

    assert out.app_status == ops.ActiveStatus("3 voters; may lose 1")


def test_controllerd_may_ask_for_a_hook_of_its_own(machine: Machine):
    with machine.context(
        machine.context.on.update_status(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False)
    ) as manager:
        manager.charm.on.db_state_changed.emit()

        assert on_disk(machine).generation == 4


def test_a_hook_starts_no_process_for_a_debug_record(machine: Machine):
    machine.run(machine.context.on.update_status(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    assert [line for line in machine.context.juju_log if line.level == "DEBUG"] == []


# Running any hook again changes nothing.


@pytest.mark.parametrize("name", ["config_changed", "start", "update_status", "upgrade_charm", "leader_elected"])
@pytest.mark.parametrize("leader", [True, False], ids=["leader", "follower"])
def test_replaying_a_hook_changes_no_file_and_no_databag(machine: Machine, name: str, leader: bool):
    machine.units(0, 1)
    machine.controllerd.serve(members=2)
    event = getattr(machine.context.on, name)()
    given = state(relation(FOUNDED, OWN, unit1=UnitBag("1", "10.0.0.5")), "10.0.0.4/24", leader=leader)

    with machine.controllerd:
        once = machine.settle(event, given)
        files = {path: (text, (machine.root / path).stat().st_mtime_ns) for path, text in machine.content().items()}
        machine.systemd.calls.clear()
        twice = machine.run(event, once)

    assert relation_of(twice) == relation_of(once)
    after = {path: (text, (machine.root / path).stat().st_mtime_ns) for path, text in machine.content().items()}
    assert after == files
    assert machine.systemd.calls == []
    assert twice.unit_status == once.unit_status


@pytest.mark.parametrize("leader", [True, False])
def test_hook_posts_the_shown_status_to_controllerd(machine: Machine, leader: bool):
    machine.controllerd.serve(members=3)

    with machine.controllerd:
        out = machine.run(
            machine.context.on.update_status(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=leader)
        )

    (told,) = machine.controllerd.shown
    assert told["controller"] == {"level": "active", "text": out.unit_status.message}
    assert ("cluster" in told) is leader


def test_hook_posts_shown_even_to_a_frozen_controllerd(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(controlsocket, "_ANSWER_SECONDS", 0.05)
    monkeypatch.setattr(controlsocket, "_MESSAGE_SECONDS", 0.05)
    with socket.socket(socket.AF_UNIX) as frozen:
        frozen.bind(str(machine.state_dir / "control.socket"))
        frozen.listen()
        given = state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False)
        out = machine.run(machine.context.on.update_status(), given)
        requests = []
        frozen.settimeout(0.5)
        with contextlib.suppress(TimeoutError):
            while True:
                with frozen.accept()[0] as connection:
                    requests.append(connection.makefile("rb").read())

    assert out.unit_status == ops.WaitingStatus("controllerd does not answer yet")
    assert requests[-1].startswith(b"POST /shown ")
    assert requests[-1].endswith(b"{}")


@pytest.mark.parametrize(("here", "published"), [(1, '["0"]'), (2, "")])
def test_first_answering_member_publishes_the_silent_members(machine: Machine, here: int, published: str):
    """The databag change makes Juju run a hook on the silent units. A frozen controllerd cannot ask for one."""
    machine.controllerd.serve(members=3, leader="1", here=here)
    silent = machine.controllerd.status["cluster"]["members"][0]  # type: ignore[index]
    silent["answers"] = False

    with machine.controllerd:
        out = machine.run(machine.context.on.update_status(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))
        silent["answers"] = True
        later = machine.run(machine.context.on.update_status(), out)

    assert relation_of(out).local_unit_data.get("silent", "") == published
    assert "silent" not in relation_of(later).local_unit_data


def test_the_configuration_names_the_controllers_that_are_being_removed(machine: Machine):
    app = dataclasses.replace(
        FOUNDED, addresses={"0": "10.0.0.4", "1": "10.0.0.5"}, units={"0": f"{APP}/0", "1": f"{APP}/1"}
    )
    given = state(relation(app, OWN), "10.0.0.4/24", leader=False)
    machine.units(0, dying=(1,))
    machine.run(machine.context.on.update_status(), given)
    leaving = on_disk(machine).leaving
    machine.units(0, 1)
    machine.run(machine.context.on.update_status(), given)

    assert (leaving, on_disk(machine).leaving) == (("1",), ())
