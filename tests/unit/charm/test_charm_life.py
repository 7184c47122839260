"""A unit of the charm: its service, its statuses, and hooks that run again."""

import contextlib
import dataclasses
import json
import socket

import ops
import pytest

import control_socket
import dbaccessor
import paths
import workload
from db_cluster import UnitBag
from dbaccessor.support import compatible_versions
from fakes.charm_machine import FOUNDED, OWN, Machine, on_disk, own_bag, relation, relation_of, state
from jobs import services
from message_facts import has_facts

# The service.


def test_install_writes_the_service_and_hactl_and_starts_nothing(machine: Machine):
    machine.run(machine.context.on.install(), state(None))

    at_boot = "system/multi-user.target.wants/ha-controller.service"
    job_units = (services.SOCKET, services.STARTER, services.SERVICE, services.SLICE)
    units = {f"system/{name}" for name in (workload.SERVICE, *job_units)}
    scripts = {"bin/hactl", "ha-controller-job-handoff.py"}
    assert set(machine.content()) == {*scripts, "needrestart.conf", *units, at_boot, "state/job-settings.json"}
    assert machine.systemd.calls == ["daemon-reload"]


def test_install_sets_the_version_before_controllerd_runs(machine: Machine):
    assert machine.run(machine.context.on.install(), state(None)).workload_version == dbaccessor.__version__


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
    monkeypatch.setattr("control_socket.SERVING_TIMEOUT_SECONDS", 5.0)
    machine.controllerd.serves_after = 3

    with machine.controllerd:
        out = machine.run(machine.context.on.start(), given)

    assert paths.START_PERMIT.exists()
    assert machine.systemd.calls == [], "the service has run since the boot"
    assert out.unit_status == ops.ActiveStatus("leader, 1/1 nodes")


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
    monkeypatch.setattr("control_socket.SERVING_TIMEOUT_SECONDS", 5.0)
    machine.controllerd.serves_after = 3

    with machine.controllerd:
        out = machine.run(
            machine.context.on.config_changed(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False)
        )

    assert out.unit_status == ops.ActiveStatus("leader, 1/1 nodes")
    assert json.loads(own_bag(out).db_state) == machine.controllerd.db_state


def test_hook_does_not_wait_if_conf_omits_the_unit(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("control_socket.SERVING_TIMEOUT_SECONDS", 60.0)
    others = dataclasses.replace(FOUNDED, addresses={"1": "10.0.0.5"})

    out = machine.run(machine.context.on.config_changed(), state(relation(others, OWN), "10.0.0.4/24", leader=False))

    assert isinstance(out.unit_status, ops.WaitingStatus)
    assert has_facts(out.unit_status.message, "leader", "publish", "address")


# Statuses and version.


def test_active_means_a_member_of_a_cluster_with_a_leader(machine: Machine):
    machine.controllerd.serve(members=3)

    with machine.controllerd:
        out = machine.run(
            machine.context.on.update_status(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False)
        )

    assert out.unit_status == ops.ActiveStatus("leader, 3/3 nodes")
    assert out.workload_version == compatible_versions.OLDEST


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


def test_controllerd_can_trigger_a_custom_event(machine: Machine):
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
    monkeypatch.setattr(control_socket, "_ANSWER_SECONDS", 0.05)
    monkeypatch.setattr(control_socket, "_MESSAGE_SECONDS", 0.05)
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

    assert out.unit_status == ops.WaitingStatus("controllerd is not responding yet")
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


def test_new_unit_reports_a_silent_controllerd_only_after_starting_it(machine: Machine):
    peers = relation(FOUNDED, OWN)
    given = state(peers, "10.0.0.4/24", leader=False)

    before = machine.run(machine.context.on.relation_created(peers), given)
    assert (machine.systemd.running, before.unit_status) == (False, ops.WaitingStatus("controllerd is starting"))

    after = machine.run(machine.context.on.start(), before)
    assert (machine.systemd.running, "not responding" in after.unit_status.message) == (True, True)
