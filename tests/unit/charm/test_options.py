"""The charm's options: the values in force, the messages for bad values, and when a change takes effect."""

from __future__ import annotations

import dataclasses

import ops
import pytest

import options
import paths
import workload
from db_cluster import AppBag
from fakes.charm_machine import FOUNDED, OWN, Machine, app_bag, on_disk, relation, state
from message_facts import has_facts
from options import Options, Ports


def read(**given: object) -> Options:
    return options.read(
        {key.replace("_", "-"): value for key, value in given.items()},
        latency_ms=50,
        lease_seconds=9,
        log_level="error",
    )


def test_unset_options_take_their_defaults():
    assert read() == Options()


@pytest.mark.parametrize(("space", "rule"), [("Mgmt", "lowercase"), ("a--b", "single hyphens"), ("alpha", "alpha")])
def test_invalid_space_keeps_the_current_one_and_names_the_rule(space: str, rule: str):
    found = read(juju_mgmt_space=space)

    assert found.space is None
    assert rule in found.problems[0]


def test_all_invalid_values_are_reported_together_and_change_nothing(machine: Machine):
    good = {"network-latency-ms": 50, "log-level": "warning"}
    bad = {
        "network-latency-ms": 2000,
        "lease-seconds": 4,
        "log-level": "loud",
        "juju-mgmt-space": "Mgmt",
        "api-port": 0,
    }
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False, config=good)
    machine.run(machine.context.on.config_changed(), given)
    before = paths.UNIT_FILE.read_text()

    out = machine.run(machine.context.on.config_changed(), dataclasses.replace(given, config=bad))

    assert isinstance(out.unit_status, ops.BlockedStatus)
    latency, lease, level, space, port, *_ = out.unit_status.message.split("; ")
    assert has_facts(latency, "network-latency-ms", 2000, "5 to 1000")
    assert has_facts(lease, "lease-seconds", 4, "5 to 300")
    assert has_facts(level, "log-level", "loud", "debug", "info", "warning", "error")
    assert has_facts(space, "juju-mgmt-space", "Mgmt", 250, "lowercase")
    assert has_facts(port, "api-port", 0, "1 to 65535")
    assert paths.UNIT_FILE.read_text() == before
    assert "--log-level warning" in before
    assert on_disk(machine).network_latency_ms == 50


@pytest.mark.parametrize("change", [{"log-level": "debug"}, {"network-latency-ms": 100}, {"lease-seconds": 30}])
def test_a_change_that_needs_a_restart_waits_for_its_turn(machine: Machine, change: dict[str, str | int]):
    machine.be_unit(1)
    machine.units(0, 1)
    first = dataclasses.replace(OWN, code="before", serves_with="before")
    given = state(relation(FOUNDED, unit0=first), "10.0.0.5/24", leader=False)
    machine.controllerd.serve(members=2, here=1)
    with machine.controllerd:
        machine.run(machine.context.on.start(), given)
        machine.systemd.calls.clear()

        machine.run(machine.context.on.config_changed(), dataclasses.replace(given, config=change))

    assert workload.restart_pending_seconds() is not None
    assert not any(call.startswith("restart") for call in machine.systemd.calls)


def test_ports_cannot_change_after_bootstrap(machine: Machine):
    chosen = {"dqlite-port": 7001, "api-port": 7002}
    founding = state(relation(), "10.0.0.4/24", config=chosen)
    out = machine.run(machine.context.on.start(), founding)
    assert app_bag(out).ports == Ports(7001, 7002)
    assert {port.port for port in out.opened_ports} == {7002}

    later = machine.run(machine.context.on.start(), dataclasses.replace(out, config={"dqlite-port": 7001}))

    assert has_facts(later.unit_status.message, "api-port", 17070, "bootstrapped", 7002)
    assert app_bag(later).ports == Ports(7001, 7002)


@pytest.mark.parametrize("typo", [{"dqlite-port": 70001, "api-port": 7002}, {"dqlite-port": 7002, "api-port": 7002}])
def test_bootstrap_waits_until_an_invalid_port_is_corrected(machine, typo):
    on = machine.context.on
    blocked = machine.run(on.start(), state(relation(), "10.0.0.4/24", config=typo))
    assert isinstance(blocked.unit_status, ops.BlockedStatus)
    assert "dqlite-port" in blocked.unit_status.message
    assert not app_bag(blocked).generation

    out = machine.run(on.config_changed(), dataclasses.replace(blocked, config=typo | {"dqlite-port": 7001}))
    assert app_bag(out).ports == Ports(7001, 7002)

    later = machine.run(on.config_changed(), dataclasses.replace(out, config=typo))
    assert "17666" not in later.unit_status.message
    assert app_bag(later).ports == Ports(7001, 7002)


def test_a_cluster_of_an_earlier_version_has_the_default_ports():
    assert AppBag.parse({"generation": "4"}).ports == Ports(17666, 17070)


def test_unknown_pause_value_is_reported_and_treated_as_all():
    found = read(pause_after_unit_refresh="second")

    assert found.pause == "all"
    (problem,) = found.problems
    assert has_facts(problem, "pause-after-unit-refresh", "second", "none", "first", "all")


def test_equal_dqlite_and_api_ports_are_refused():
    assert "both 7001" in read(dqlite_port=7001, api_port=7001).problems[0]


@pytest.mark.parametrize(
    ("option", "typed", "meant"),
    [
        ("backup_schedule", "3:30", "03:30"),
        ("backup_schedule", "03:30:00 UTC\n", "03:30"),
        ("backup_schedule", "Hourly ", "hourly"),
        ("log_level", "DEBUG", "debug"),
        ("pause_after_unit_refresh", " First", "first"),
        ("juju_mgmt_space", "inner ", "inner"),
        ("api_hostnames", "API.example.com., b.example.com ", "api.example.com,b.example.com"),
    ],
)
def test_unambiguous_option_spelling_is_accepted(option: str, typed: str, meant: str):
    assert read(**{option: typed}) == read(**{option: meant}) != Options()
    assert read(**{option: typed}).problems == ()


@pytest.mark.parametrize("typed", ["https://api.example.com", "api.example.com:17070", "ä.example.com", "a..b", "."])
def test_invalid_api_hostnames_are_reported_and_ignored(typed: str):
    found = read(api_hostnames=typed)

    assert found.hostnames is None
    (problem,) = found.problems
    assert has_facts(problem, "api-hostnames", typed, "hostnames")
