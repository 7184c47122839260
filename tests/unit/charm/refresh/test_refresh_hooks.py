"""The hooks of a refresh: when a unit restarts its service, and when it waits or pauses."""

import dataclasses
import datetime
import os
import tempfile
import time
from pathlib import Path

import ops
import pytest
from ops import testing

import workload
from db_cluster import UnitBag
from fakes.charm_machine import (
    APP,
    FOUNDED,
    OWN,
    REQUEST,
    Machine,
    own_bag,
    relation,
    relation_of,
    state,
    with_relation,
)
from message_facts import has_facts, with_facts
from options import Options
from refresh import restarts
from tls import certificates

RESTART = "restart ha-controller.service"


def test_a_refresh_restarts_the_service_when_its_code_changed(machine: Machine):
    given = state(relation(), "10.0.0.4/24")
    machine.run(machine.context.on.start(), given)
    (machine.charm_dir / "lib" / "controller" / "daemon.py").write_text("version = 2\n")
    machine.systemd.calls.clear()

    machine.run(machine.context.on.upgrade_charm(), given)

    assert machine.systemd.calls == ["daemon-reload", "restart ha-controller.service"]


def test_a_refresh_from_an_unsupported_release_blocks_and_changes_nothing(machine: Machine):
    given = state(relation(), "10.0.0.4/24")
    machine.run(machine.context.on.start(), given)
    machine.controllerd.serve()
    machine.controllerd.status["version"] = "0.10.0"
    code = workload.installed_code()
    (machine.charm_dir / "lib" / "controller" / "daemon.py").write_text("version = 2\n")
    machine.systemd.calls.clear()

    with machine.controllerd:
        out = machine.run(machine.context.on.upgrade_charm(), given)

    assert out.unit_status.name == "blocked"
    assert has_facts(out.unit_status.message, "0.10.0", "stop-service", "start-service")
    assert (machine.systemd.calls, workload.installed_code()) == ([], code)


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
    workload.install(machine.charm_dir, f"{APP}/{number}", Options())
    old = UnitBag(code=workload.installed_code(), serves_with=workload.installed_code())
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

    assert calls == [["daemon-reload", "restart ha-controller.service"], [], []]
    assert said[1] == said[2]
    assert has_facts(said[1], "waiting: restart pending", f"{APP}/0", "10 minutes")


def test_unit_restarts_once_the_previous_unit_serves(machine: Machine):
    with machine.controllerd:
        _, out = refreshed(machine, 1)
        assert machine.systemd.calls == []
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

        assert isinstance(paused.unit_status, ops.BlockedStatus)
        assert has_facts(paused.unit_status.message, "paused", f"{APP}/0", f"juju run {APP}/1 resume-refresh")
        assert (workload.restart_pending_seconds() or 0) < 60, "a pause must not use up the wait for the margin"
        assert RESTART not in machine.systemd.calls

        after = machine.run(machine.context.on.action("resume-refresh"), paused)
        assert machine.systemd.calls[-1] == RESTART
        assert own_bag(after).serves_with == own_bag(after).code
        with pytest.raises(testing.ActionFailed, match="no restart is pending"):
            machine.run(machine.context.on.action("resume-refresh"), after)


@pytest.mark.parametrize("pause", ["first", "none"])
def test_unlimited_wait_does_not_consume_the_missing_voter_deadline(machine, monkeypatch, pause):
    monkeypatch.setattr(restarts, "TIMEOUT_SECONDS", 0.0)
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
        with pytest.raises(testing.ActionFailed, match=with_facts("not restarted", "status")):
            machine.run(machine.context.on.action("resume-refresh"), out)

    assert RESTART not in machine.systemd.calls


def test_reverted_refresh_does_not_restart_a_unit_on_old_code(machine: Machine):
    module = machine.charm_dir / "lib" / "controller" / "daemon.py"
    before = module.read_text()
    with machine.controllerd:
        served, out = refreshed(machine, 1)
        assert workload.restart_pending_seconds() is not None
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


def test_stopped_controllerd_starts_with_new_code_immediately(machine: Machine):
    with machine.controllerd:
        _, out = refreshed(machine, 1)
        machine.systemd.running = False
        after = machine.run(machine.context.on.update_status(), out)

    assert machine.systemd.calls[-1] == "restart ha-controller.service"
    assert own_bag(after).serves_with == own_bag(after).code


@pytest.mark.parametrize(("answers", "restarts_done"), [(5, 1), (0, 0)], ids=["elected", "never elected"])
def test_refresh_hook_waits_out_an_election_before_restarting(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, answers: int, restarts_done: int
):
    monkeypatch.setattr(restarts, "LEADERLESS_SECONDS", 60.0)
    monkeypatch.setattr(restarts, "TIMEOUT_SECONDS", 30.0 if answers else 0.5)
    monkeypatch.setattr("refresh.rolling_restart.POLL_SECONDS", 0.05)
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


def test_resumed_refresh_restarts_in_the_hook_after_a_scheduled_run(machine: Machine):
    machine.controllerd.drain_reasons = ["waiting for job export"]
    with machine.controllerd:
        _, out = refreshed(machine, 1)
        paused = first_serves(out, **{"pause-after-unit-refresh": "all"})

        waiting = machine.run(machine.context.on.action("resume-refresh"), paused)
        assert waiting.unit_status == ops.WaitingStatus("restart pending: waiting for job export")
        assert RESTART not in machine.systemd.calls

        machine.run(machine.context.on.update_status(), waiting)
        assert machine.systemd.calls[-1] == RESTART


def test_quorum_is_checked_again_after_a_scheduled_run(machine: Machine):
    machine.controllerd.drain_reasons = ["waiting for job export"]
    with machine.controllerd:
        _, waiting = refreshed(machine, 0)
        assert workload.restart_pending_seconds() == 0
        machine.controllerd.status["cluster"]["members"][2]["answers"] = False

        after = machine.run(machine.context.on.update_status(), waiting)

    assert after.unit_status == ops.WaitingStatus("restart pending: the quorum would be lost")
    assert RESTART not in machine.systemd.calls
