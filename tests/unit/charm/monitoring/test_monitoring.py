"""The Prometheus and COS agent relations: where metrics are served, and what the related application receives."""

from __future__ import annotations

import base64
import dataclasses
import json
import lzma
from unittest import mock

import ops
import pytest
from ops import testing
from scenario.mocking import _MockModelBackend

from dbaccessor.conf import MetricsEndpoint
from fakes.charm_machine import APP, FOUNDED, OWN, Machine, on_disk, relation, state
from monitoring import relations

HERE = MetricsEndpoint(17667, ("127.0.0.1",))
SCRAPE = testing.Relation("metrics-endpoint", interface="prometheus_scrape", remote_app_name="prometheus")
AGENT = testing.Relation("cos-agent", interface="cos_agent", remote_app_name="agent")


def related(*others: testing.RelationBase, config: dict[str, str | int | float | bool] | None = None) -> testing.State:
    """A member's state, with these relations and an address of its own in the network of Prometheus."""
    own = relation(FOUNDED, OWN)
    given = state(own, "10.0.0.4/24", config=config)
    address = testing.BindAddress([testing.Address("10.9.0.4")])
    networks = {*given.networks, testing.Network("metrics-endpoint", bind_addresses=[address])}
    return dataclasses.replace(given, relations={own, *others}, networks=networks)


def test_without_a_relation_only_the_machine_itself_can_read_the_metrics(machine: Machine):
    out = machine.run(machine.context.on.config_changed(), related())

    assert on_disk(machine).metrics == HERE
    assert {port.port for port in out.opened_ports} == {17070}


def test_scrape_relation_publishes_targets_and_opens_the_port_until_broken(machine: Machine):
    out = machine.run(machine.context.on.relation_joined(SCRAPE), related(SCRAPE))

    assert on_disk(machine).metrics == MetricsEndpoint(17667, ("127.0.0.1", "10.9.0.4"))
    assert 17667 in {port.port for port in out.opened_ports}
    (there,) = out.get_relations("metrics-endpoint")
    assert there.local_unit_data["prometheus_scrape_unit_address"] == "10.9.0.4"
    assert there.local_unit_data["prometheus_scrape_unit_name"] == f"{APP}/0"
    (job,) = json.loads(there.local_app_data["scrape_jobs"])
    assert (job["metrics_path"], job["static_configs"]) == ("/metrics", [{"targets": ["*:17667"]}])
    topology = json.loads(there.local_app_data["scrape_metadata"])
    assert topology == {
        "model": out.model.name,
        "model_uuid": out.model.uuid,
        "application": APP,
        "unit": f"{APP}/0",
        "charm_name": "ha-controller",
    }
    assert json.loads(there.local_app_data["alert_rules"]) == relations.alert_rules(topology)

    ended = machine.run(machine.context.on.relation_broken(there), out)

    assert on_disk(machine).metrics == HERE
    assert 17667 not in {port.port for port in ended.opened_ports}


def test_cos_agent_gets_the_job_rules_and_dashboard(machine: Machine):
    out = machine.run(machine.context.on.relation_joined(AGENT), related(AGENT))

    (there,) = out.get_relations("cos-agent")
    config = json.loads(there.local_unit_data["config"])
    assert config["metrics_scrape_jobs"][0]["static_configs"] == [
        {"targets": ["localhost:17667"], "labels": {"instance": "control/0"}}
    ]
    assert config["metrics_alert_rules"]["groups"]
    (dashboard,) = config["dashboards"]
    assert lzma.decompress(base64.b64decode(dashboard)) == relations.DASHBOARD.read_bytes()
    assert on_disk(machine).metrics == HERE


def test_with_port_0_nothing_is_served_or_scraped(machine: Machine):
    out = machine.run(machine.context.on.config_changed(), related(SCRAPE, AGENT, config={"metrics-port": 0}))

    assert on_disk(machine).metrics is None
    (there,) = out.get_relations("metrics-endpoint")
    assert (there.local_app_data["scrape_jobs"], there.local_app_data["alert_rules"]) == ("[]", "{}")


@pytest.mark.parametrize("bad", [70000, 17666])
def test_invalid_metrics_port_keeps_the_current_one(machine: Machine, bad: int):
    machine.run(machine.context.on.config_changed(), related(config={"metrics-port": 9100}))

    out = machine.run(machine.context.on.config_changed(), related(config={"metrics-port": bad}))

    assert f"option metrics-port is {bad}" in out.unit_status.message
    assert on_disk(machine).metrics == MetricsEndpoint(9100, ("127.0.0.1",))


def test_the_metrics_stay_on_their_address_if_the_binding_cannot_be_read(machine: Machine):
    out = machine.run(machine.context.on.config_changed(), related(SCRAPE))

    with mock.patch.object(_MockModelBackend, "network_get", side_effect=ops.ModelError("no network config")):
        out = machine.run(machine.context.on.update_status(), out)

    assert on_disk(machine).metrics == MetricsEndpoint(17667, ("127.0.0.1", "10.9.0.4"))
    assert 17667 in {port.port for port in out.opened_ports}


def test_a_hook_continues_while_the_cos_agent_databag_is_not_writable(machine: Machine, monkeypatch):
    write = _MockModelBackend.relation_set

    def refuse_the_agent(backend, relation_id, *args, **kwargs):
        if relation_id == AGENT.id:
            raise ops.ModelError("permission denied")
        write(backend, relation_id, *args, **kwargs)

    monkeypatch.setattr(_MockModelBackend, "relation_set", refuse_the_agent)

    out = machine.run(machine.context.on.config_changed(), related(AGENT))

    assert "config" not in out.get_relation(AGENT.id).local_unit_data
    assert on_disk(machine).metrics == HERE
