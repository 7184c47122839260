"""The `data` storage volume: which units use it, and how they handle the data that they find or leave on it."""

from __future__ import annotations

import dataclasses
import json
from pathlib import Path

import ops
import pytest
from ops import testing

import controller_conf
import hactl_process
import paths
from controller.unit import old_storage
from db_cluster import AppBag, UnitBag, assigned_id
from dbaccessor.support import files
from fakes.charm_machine import APP, FOUNDED, OWN, Machine, app_bag, on_disk, own_bag, relation, state
from message_facts import has_facts

DATA = testing.Storage("data")


def folder(machine: Machine) -> Path:
    """Where Juju mounts the storage on this machine."""
    return DATA.get_filesystem(machine.context) / "ha-controller"


def with_storage(given: testing.State) -> testing.State:
    return dataclasses.replace(given, storages={DATA})


@pytest.fixture
def new(machine: Machine) -> Machine:
    """A machine without a state directory, on which Juju has mounted an empty storage."""
    machine.tls.joinpath("key.pem").unlink()
    machine.tls.joinpath("request.pem").unlink()
    machine.tls.rmdir()
    machine.state_dir.rmdir()
    folder(machine)
    return machine


def leave_data(machine: Machine, controller_id: str, *, state_of_node: str = "member", tag: str = "9f") -> None:
    """Put into the storage what the controller of another unit leaves there."""
    old = FOUNDED.conf(controller_id, network_latency_ms=60, extra={})
    folder(machine).mkdir(parents=True)
    files.replace(folder(machine) / "controller.conf", controller_conf.render(old).encode())
    identity = {"cluster-uuid": "u-1", "controller-id": controller_id, "state": state_of_node}
    (folder(machine) / "identity.json").write_text(json.dumps({**identity, "epoch": {"number": 1, "tag": tag}}))
    known = [{"controller-id": i, "name": f"controller-{i}-7"} for i in "01"]
    (folder(machine) / "members.json").write_text(json.dumps({"known": known}))
    (folder(machine) / "tls").mkdir()
    (folder(machine) / "tls" / "key.pem").write_text("the key of another unit")
    (folder(machine) / "held").touch()


def test_a_new_unit_keeps_its_state_directory_in_its_storage(new: Machine):
    new.run(new.context.on.install(), with_storage(state(None)))

    assert new.state_dir.readlink() == folder(new)
    assert new.state_dir.is_dir()


def test_unit_with_data_on_the_machine_stays_there_and_reports_it(machine: Machine):
    machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))
    folder(machine)
    machine.controllerd.serve()

    with machine.controllerd:
        given = with_storage(state(relation(FOUNDED, OWN), "10.0.0.4/24"))
        out = machine.run(machine.context.on.storage_attached(DATA), given)

    assert not machine.state_dir.is_symlink()
    assert has_facts(
        out.unit_status.message, "not in the data storage", f"juju add-unit {APP}", f"juju remove-unit {APP}/0"
    )


def test_a_new_unit_continues_as_the_controller_whose_data_it_gets(new: Machine):
    new.be_unit(5)
    leave_data(new, "0")
    new.units(5)
    last = dataclasses.replace(FOUNDED, units={"0": f"{APP}/0"}, addresses={"0": "10.0.0.4"}, departed=("1",))

    out = new.run(new.context.on.install(), with_storage(state(None)))
    given = with_storage(state(relation(last), "10.0.0.9/24"))
    out = new.run(new.context.on.leader_elected(), given)

    assert new.state_dir.readlink() == folder(new)
    assert own_bag(out).controller_id == "0"
    assert app_bag(out).addresses == {"0": "10.0.0.9"}
    assert app_bag(out).cluster_uuid == on_disk(new).cluster_uuid == "u-1"
    assert app_bag(out).units == {"0": f"{APP}/5"}
    assert app_bag(out).storages == {"0": f"data/{DATA.index}"}
    assert "another" not in (new.tls / "key.pem").read_text(), "a private key never changes hands"
    assert not (new.state_dir / "held").exists()


@pytest.mark.parametrize(
    ("app", "state_of_node"),
    [
        (dataclasses.replace(FOUNDED, units={"0": f"{APP}/0"}, addresses={"0": "10.0.0.4"}, departed=("1",)), "member"),
        (FOUNDED, "member"),
        (dataclasses.replace(FOUNDED, units={}, addresses={}), "left"),
    ],
    ids=["it has departed", "its unit lives", "it has left"],
)
def test_unit_joins_anew_if_storage_controller_departed_or_still_runs(new: Machine, app: AppBag, state_of_node: str):
    new.be_unit(5)
    leave_data(new, "1", state_of_node=state_of_node)
    new.units(0, 1, 5)
    new.run(new.context.on.install(), with_storage(state(None)))
    peers = {"unit0": OWN, "unit1": UnitBag("1", "10.0.0.5")}

    given = with_storage(state(relation(app, **peers), "10.0.0.9/24", leader=False))
    out = new.run(new.context.on.config_changed(), given)

    assert own_bag(out).controller_id == "5"
    assert own_bag(out).cluster_uuid == "u-1", "no leader founds another cluster while the data of this one is here"
    (aside,) = (new.state_dir / "aside").iterdir()
    assert (aside / "identity.json").exists()
    assert not (new.state_dir / "identity.json").exists()


def test_data_of_another_cluster_is_put_aside_and_not_shown(new: Machine):
    leave_data(new, "1")
    new.units(0)
    new.run(new.context.on.install(), with_storage(state(None)))
    app = dataclasses.replace(FOUNDED, cluster_uuid="u-2", units={}, addresses={})

    given = with_storage(state(relation(app), "10.0.0.9/24", leader=False))
    out = new.run(new.context.on.config_changed(), given)

    assert (own_bag(out).controller_id, own_bag(out).cluster_uuid) == ("0", "")
    assert len(list((new.state_dir / "aside").iterdir())) == 1


@pytest.mark.parametrize(
    ("state_of_node", "names", "wanted", "local_id"),
    [
        ("member", {"0": "data/90"}, "may be outdated: juju add-unit control --attach-storage data/90 (", "1"),
        (
            "member",
            {},
            "--attach-storage <storage of controller 0>; if that storage is lost: juju run control/0 rebuild",
            "1",
        ),
        ("left", {"0": "data/90", "1": f"data/{DATA.index}"}, "is outdated: juju add-unit control", "1000"),
    ],
)
def test_a_new_application_names_the_storage_that_it_waits_for(new: Machine, state_of_node, names, wanted, local_id):
    leave_data(new, "1", state_of_node=state_of_node)
    (folder(new) / "storages.json").write_text(json.dumps(names))
    new.run(new.context.on.install(), with_storage(state(None)))
    new.controllerd.serve(leader=None)
    new.controllerd.status["cluster"]["health"] = "no-quorum"

    with new.controllerd:
        out = new.settle(new.context.on.update_status(), with_storage(state(relation(), "10.0.0.9/24")))

    assert isinstance(out.unit_status, ops.BlockedStatus)
    assert wanted in out.unit_status.message
    assert f"data/{DATA.index}" not in out.unit_status.message.replace("data/90", "")
    assert on_disk(new).db_bind_addresses == {local_id: "10.0.0.9"}
    assert "0" in on_disk(new).db_unresolved, "an unresolved member keeps the node from going on alone"


@pytest.mark.parametrize(
    ("state_of_node", "tag", "is_shown"), [("member", "9f", False), ("left", "00", False), ("member", "00", True)]
)
def test_status_shows_set_aside_data_of_another_epoch_until_deleted(new: Machine, state_of_node, tag, is_shown):
    leave_data(new, "1", state_of_node=state_of_node, tag=tag)
    new.run(new.context.on.install(), with_storage(state(None)))
    app = dataclasses.replace(FOUNDED, units={}, addresses={}, departed=("1",))
    new.run(new.context.on.config_changed(), given := with_storage(state(relation(app), "10.0.0.9/24")))
    (aside,) = (new.state_dir / "aside").iterdir()
    new.controllerd.serve()

    with new.controllerd:
        out = new.settle(new.context.on.update_status(), given)
        assert has_facts(out.unit_status.message, aside, "writes") == is_shown
        aside.rename(new.root / "elsewhere")
        assert isinstance(new.run(new.context.on.update_status(), out).unit_status, ops.ActiveStatus)


def test_leaving_unit_keeps_its_data_in_the_detached_storage(new: Machine):
    given = with_storage(state(relation(FOUNDED, OWN), "10.0.0.4/24"))
    new.run(new.context.on.install(), with_storage(state(None)))
    new.run(new.context.on.start(), given)
    (new.state_dir / "precious").write_text("data")
    new.units(dying=(0,))

    with new.controllerd:
        out = new.run(new.context.on.storage_detaching(DATA), given)
    taken = state(relation(FOUNDED, OWN))
    assert new.run(new.context.on.stop(), taken).unit_status == ops.MaintenanceStatus("controllerd stopped")
    new.run(new.context.on.remove(), taken)

    assert "POST /leave" in new.controllerd.requests
    assert out.unit_status == ops.MaintenanceStatus("data left in the storage volume named data")
    assert not new.systemd.running
    assert not new.state_dir.is_symlink()
    assert (folder(new) / "precious").read_text() == "data"
    assert not (folder(new) / "tls").exists()


def test_a_unit_whose_storage_is_detached_waits_for_it(new: Machine):
    given = with_storage(state(relation(FOUNDED, OWN), "10.0.0.4/24"))
    new.run(new.context.on.install(), with_storage(state(None)))
    new.run(new.context.on.start(), given)

    new.run(new.context.on.storage_detaching(DATA), given)
    out = new.run(new.context.on.update_status(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))
    assert isinstance(out.unit_status, ops.WaitingStatus)
    assert has_facts(out.unit_status.message, "storage", "data", "not attached")
    assert not new.systemd.running

    new.run(new.context.on.storage_attached(DATA), given)
    assert new.systemd.running


def detached(machine: Machine) -> testing.State:
    """Let the unit serve from its storage, and detach that. Return the state without a storage."""
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24")
    machine.run(machine.context.on.install(), with_storage(state(None)))
    machine.run(machine.context.on.start(), with_storage(given))
    machine.run(machine.context.on.storage_detaching(DATA), with_storage(given))
    return given


def test_a_unit_follows_its_storage_to_another_mount_point(new: Machine):
    given, again = detached(new), testing.Storage("data")
    moved = folder(new).rename(again.get_filesystem(new.context) / "ha-controller")

    new.run(new.context.on.storage_attached(again), dataclasses.replace(given, storages={again}))

    assert new.state_dir.readlink() == moved
    assert new.systemd.running
    assert f"RequiresMountsFor={moved}" in paths.UNIT_FILE.read_text()


@pytest.mark.parametrize(
    "found",
    [None, FOUNDED.conf("1", network_latency_ms=60, extra={})],
    ids=["an empty storage", "the storage of another controller"],
)
def test_a_unit_does_not_follow_a_storage_without_its_data(new: Machine, found):
    given, other = detached(new), testing.Storage("data")
    if found is not None:
        (other.get_filesystem(new.context) / "ha-controller").mkdir()
        controller_conf.write(found, other.get_filesystem(new.context) / "ha-controller")

    out = new.run(new.context.on.storage_attached(other), dataclasses.replace(given, storages={other}))

    assert new.state_dir.readlink() == folder(new)
    assert not new.systemd.running
    assert isinstance(out.unit_status, ops.BlockedStatus)
    assert has_facts(out.unit_status.message, f"data/{other.index}", f"juju detach-storage data/{other.index}")


def test_a_unit_waits_for_a_storage_that_juju_lists_but_has_not_mounted(new: Machine, monkeypatch: pytest.MonkeyPatch):
    def unknown(_: ops.Storage) -> Path:
        raise ops.ModelError("storage attachment not provisioned")

    given = detached(new)
    monkeypatch.setattr(ops.Storage, "location", property(unknown))

    out = new.run(new.context.on.update_status(), with_storage(given))

    assert isinstance(out.unit_status, ops.WaitingStatus)
    assert has_facts(out.unit_status.message, "storage", "data", "not attached")


def test_assigned_id_skips_ids_in_use_or_departed():
    app = AppBag(units={"2": "new/0", "1": "new/1"}, departed=("3",))

    assert [assigned_id(f"new/{n}", app) for n in (0, 1, 2, 3, 4)] == ["0", "1", "1002", "1003", "4"]


@pytest.mark.parametrize(("tag", "is_shown"), [("9f", False), ("00", True)])
def test_status_notes_set_aside_data_only_of_an_ended_epoch(machine: Machine, tag: str, is_shown: bool):
    old = machine.state_dir / "aside" / "dqlite-20260101T000000Z-superseded"
    old.mkdir(parents=True)
    (old / "identity.json").write_text(json.dumps({"cluster-uuid": "u-1", "epoch": {"number": 1, "tag": tag}}))
    machine.controllerd.serve()

    with machine.controllerd:
        out = machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    assert isinstance(out.unit_status, ops.ActiveStatus)
    assert has_facts(out.unit_status.message, "aside", "writes") == is_shown


@pytest.mark.parametrize("is_unused", [False, True])
def test_status_notes_no_lost_writes_in_the_data_of_an_unused_cluster(machine: Machine, is_unused: bool, monkeypatch):
    old = machine.state_dir / "aside" / "dqlite-20260101T000000Z-superseded"
    old.mkdir(parents=True)
    (old / "identity.json").write_text(json.dumps({"cluster-uuid": "u-1", "epoch": {"number": 1, "tag": "00"}}))
    reports = [{"directories": [{"unused": is_unused}]}]  # A second call would fail.
    monkeypatch.setattr(hactl_process, "run", lambda *_, **__: reports.pop())
    machine.controllerd.serve()

    with machine.controllerd:
        out = machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))
        out = machine.run(machine.context.on.update_status(), out)

    assert has_facts(out.unit_status.message, "aside", "writes") != is_unused


def test_a_new_application_stops_waiting_for_former_members_once_its_node_serves(new: Machine):
    leave_data(new, "1")
    new.run(new.context.on.install(), with_storage(state(None)))
    out = new.settle(new.context.on.update_status(), with_storage(state(relation(), "10.0.0.9/24")))
    assert "0" in on_disk(new).db_unresolved
    new.controllerd.serve(leader="1", members=2, here=1)

    with new.controllerd:
        out = new.settle(new.context.on.update_status(), out)

    assert not own_bag(out).former_members
    assert (on_disk(new).db_unresolved, on_disk(new).departed) == ((), ("0",))


def test_controllerd_keeps_running_when_an_unused_volume_is_detached(machine: Machine):
    machine.run(machine.context.on.start(), state(None))

    machine.run(machine.context.on.storage_detaching(DATA), with_storage(state(None)))

    assert machine.systemd.running


@pytest.mark.parametrize("source", ["", "dqlite"])
def test_status_advises_a_dry_run_until_the_cluster_is_recovered_from_the_old_data(new: Machine, source: str):
    new.run(new.context.on.install(), with_storage(state(None)))
    old = new.state_dir / "aside" / "storage-1"
    old.mkdir(parents=True)
    (old / "identity.json").write_text(json.dumps({"cluster-uuid": "another"}))
    new.controllerd.serve()
    given = with_storage(state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    with new.controllerd:
        before = new.run(new.context.on.update_status(), given).unit_status
        old_storage.mark_recovered(new.state_dir, old / source)
        after = new.run(new.context.on.update_status(), given).unit_status

    assert has_facts(before.message, "preview", "recover-cluster")
    assert "apply=" not in before.message
    assert before.name == "blocked" != after.name
