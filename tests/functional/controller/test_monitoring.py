"""A running controller exports every metric that the alert rules and the dashboard use."""

from __future__ import annotations

import datetime
import json
import re
from pathlib import Path

import yaml
from prometheus_client.parser import text_string_to_metric_families

from clusters.loopback import Cluster
from dbaccessor.state import backup_times
from monitoring import relations


def expressions() -> list[str]:
    rules = [rule["expr"] for group in yaml.safe_load(relations.RULES.read_text())["groups"] for rule in group["rules"]]
    panels = json.loads(relations.DASHBOARD.read_text())["panels"]
    return [*rules, *(target["expr"] for panel in panels for target in panel["targets"])]


def test_a_running_controller_has_every_metric_that_a_rule_or_a_panel_uses(tmp_path: Path):
    used = {name for text in expressions() for name in re.findall(r"\b(?:juju_db|ha_controller)_\w+", text)}
    assert len(used) > 10

    with Cluster(tmp_path, 82, tls=True) as cluster:
        cluster.metrics_port = 17667
        cluster.form(1)
        now = datetime.datetime.now(datetime.UTC)
        backup_times.write(cluster.state_dir(0), backup_times.BackupTimes(now, now))

        def missing() -> set[str]:
            families = list(text_string_to_metric_families(cluster.metrics(0)))
            # A counter of faults has no samples before the first one, and a gauge of jobs, agents or locks has
            # none without one.
            names = {f"{f.name}_total" for f in families if f.type == "counter"}
            optional = ("ha_controller_job_", "ha_controller_agents", "ha_controller_db_lock_held_seconds")
            names |= {f.name for f in families if f.name.startswith(optional)}
            return used - names - {sample.name for f in families for sample in f.samples}

        cluster.wait(lambda: not missing(), f"all of {sorted(used)}")
