"""Publishes scrape targets, alert rules and a dashboard to Prometheus and to COS agents.

With the `metrics-endpoint` relation (interface prometheus_scrape), Prometheus scrapes every unit. With `cos-agent`, an
agent on the unit's machine scrapes this unit and forwards the metrics. Both interfaces are compatible with Canonical's
charm libraries.
"""

from __future__ import annotations

import json
import logging
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import ops
import yaml

from dbaccessor.conf import MetricsEndpoint
from monitoring import endpoint

logger = logging.getLogger(__name__)

AGENT = "cos-agent"
RULES = Path(__file__).parents[1] / "prometheus_alert_rules" / "ha-controller.rules"
DASHBOARD = Path(__file__).parents[1] / "grafana_dashboards" / "ha-controller.json"

# A metric in a rule's expression, and the opening brace if labels follow.
_METRIC = re.compile(r"\b(ha_controller_\w+)(\{)?")


def publish(charm: ops.CharmBase, served: MetricsEndpoint | None) -> None:
    """Write this unit's part of both relations. The leader also writes the application's part."""
    scrape_relations = charm.model.relations[endpoint.SCRAPE]
    agent_relations = charm.model.relations[AGENT]
    if not scrape_relations and not agent_relations:
        return
    topology = {
        "model": charm.model.name,
        "model_uuid": charm.model.uuid,
        "application": charm.app.name,
        "unit": charm.unit.name,
        "charm_name": charm.meta.name,
    }
    rules = alert_rules(topology) if served is not None else {}
    for relation in scrape_relations:
        address = endpoint.address(served)
        host = f"[{address}]" if ":" in address else address
        _write(relation, charm.unit, prometheus_scrape_unit_address=host, prometheus_scrape_unit_name=charm.unit.name)
        if charm.unit.is_leader():
            _write(
                relation,
                charm.app,
                scrape_jobs=json.dumps(_build_scrape_jobs("controllerd", "*", served)),
                scrape_metadata=json.dumps(topology),
                alert_rules=json.dumps(rules),
            )
    for relation in agent_relations:
        config = {
            "metrics_scrape_jobs": _build_scrape_jobs(
                f"{charm.app.name}_controllerd", "localhost", served, charm.unit.name
            ),
            "metrics_alert_rules": rules,
            "dashboards": [_compress(DASHBOARD)],
            # Log slots are for snaps. The services log to the journal, which opentelemetry-collector does not read.
            "log_slots": [],
            "log_alert_rules": {},
            "subordinate": False,  # Older agents require this key.
        }
        _write(relation, charm.unit, config=json.dumps(config))


def alert_rules(topology: Mapping[str, str]) -> dict[str, Any]:
    """Return the alert rules, limited to the metrics of this application."""
    labels = {f"juju_{key}": topology[key] for key in ("model", "model_uuid", "application")}
    matchers = ",".join(f'{label}="{value}"' for label, value in labels.items())
    rules: dict[str, Any] = yaml.safe_load(RULES.read_text())
    for group in rules["groups"]:
        # Give the group the name that the receiving charms expect. They would rename it otherwise.
        name = f"{topology['model']}_{topology['model_uuid'][:8]}_{topology['application']}_{group['name']}_rules"
        group["name"] = re.sub(r"\W", "_", name)
        for rule in group["rules"]:
            rule["expr"] = _METRIC.sub(lambda match: f"{match[1]}{{{matchers}{',' if match[2] else '}'}", rule["expr"])
            rule["labels"] |= {**labels, "juju_charm": topology["charm_name"]}
    return rules


def _build_scrape_jobs(
    name: str, host: str, served: MetricsEndpoint | None, instance: str = ""
) -> list[dict[str, Any]]:
    """Return the scrape jobs.

    The `instance` label defaults to the target, which for a COS agent would be localhost on every unit.
    """
    if served is None:
        return []
    targets = [{"targets": [f"{host}:{served.port}"], **({"labels": {"instance": instance}} if instance else {})}]
    return [{"job_name": name, "metrics_path": "/metrics", "static_configs": targets}]


def _compress(file: Path) -> str:
    import base64
    import lzma

    return base64.b64encode(lzma.compress(file.read_bytes(), preset=3)).decode()


def _write(relation: ops.Relation, owner: ops.Unit | ops.Application, **values: str) -> None:
    try:
        relation.data[owner].update(values)
    except ops.ModelError as error:
        # The write fails until the COS agent is on this machine, because only then does this unit enter the relation.
        # The first hook after that writes the values.
        logger.info("cannot write to the %s relation yet: %s", relation.name, error)
