"""Checks with Prometheus's rule tester that each alert fires in its own scenario and in no other."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from dbaccessor import status
from monitoring import relations
from system import prometheus_server

DAY = 24 * 3600
NEARLY_FULL = status.NEARLY_FULL_PERCENT / 100
TOPOLOGY = {
    "model": "prod",
    "model_uuid": "8d0e0000-0000-4000-8000-000000000000",
    "application": "controller",
    "unit": "controller/0",
    "charm_name": "ha-controller",
}

# What three controllers tell, the first of which leads: a value, or several minutes' values in promtool's notation.
Series = dict[str, float | str]
HEALTHY: Series = {
    f'ha_controller_{name}{{instance="{n}"}}': value
    for n in range(3)
    for name, value in {
        "info": 1,
        "db_has_leader": 1,
        "db_data_lost": 0,
        "db_commit_stall_seconds": 0,
        "db_leading": int(n == 0),
        "db_quorum_margin": 1,
        "db_members_answering": 3,
        "disk_free_bytes": 5 << 30,
        "certificate_expiry_timestamp_seconds": 300 * DAY,
        "backup_due_timestamp_seconds": DAY,
    }.items()
}
HEALTHY |= {f'ha_controller_db_member_answers{{controller_id="{n}",instance="0"}}': 1 for n in range(3)}
HEALTHY |= {f'ha_controller_db_role{{role="voter",instance="{n}"}}': 1 for n in range(3)}
HEALTHY |= {f'ha_controller_db_members{{role="voter",instance="{n}"}}': 3 for n in range(3)}
WITHOUT_QUORUM = {name: value for name, value in HEALTHY.items() if 'instance="1"' in name} | {
    'ha_controller_db_has_leader{instance="1"}': 0,
    'ha_controller_db_quorum_margin{instance="1"}': -1,
    'ha_controller_db_members_answering{instance="1"}': 1,
}

STALL = [f'ha_controller_db_commit_stall_seconds{{instance="{n}"}}' for n in range(3)]
LOCK = [f'ha_controller_db_lock_held_seconds{{namespace="shop",instance="{n}"}}' for n in range(3)]
BACKUP_DUE = [f'ha_controller_backup_due_timestamp_seconds{{instance="{n}"}}' for n in range(3)]
OVERDUE = HEALTHY | dict.fromkeys(BACKUP_DUE, -2 * 3600)


def job(metric: str, *values: float | str) -> Series:
    """Return what the three controllers tell of one job."""
    return {f'ha_controller_job_{metric}{{name="census",instance="{n}"}}': value for n, value in enumerate(values)}


def agents(state: str, *values: float | str) -> Series:
    """Return how many agents in this state each controller counts."""
    return {f'ha_controller_agents{{model="web",state="{state}",instance="{n}"}}': v for n, v in enumerate(values)}


def database(*shares: float | str) -> Series:
    """Return what each controller tells of a database whose limit is 1."""
    labels = [f'{{namespace="shop",instance="{n}"}}' for n in range(len(shares))]
    sizes = {f"ha_controller_db_size_bytes{label}": share for label, share in zip(labels, shares, strict=True)}
    return sizes | {f"ha_controller_db_size_limit_bytes{label}": 1 for label in labels}


def without(instance: int, series: Series) -> Series:
    return {name: value for name, value in series.items() if f'instance="{instance}"' not in name}


SITUATIONS: dict[str, tuple[Series, set[str]]] = {
    "healthy": (HEALTHY, set()),
    "an election": (HEALTHY | {'ha_controller_db_has_leader{instance="1"}': "1 1 0 1+0x20"}, set()),
    "lost data": (HEALTHY | {'ha_controller_db_data_lost{instance="1"}': 1}, {"HAControllerDataLost"}),
    "stalled commits": (HEALTHY | dict.fromkeys(STALL, "10+60x20"), {"HAControllerCommitsStalled"}),
    "repeated stalls": (HEALTHY | dict.fromkeys(STALL, "0+0x13 30 0 30"), {"HAControllerCommitsStalled"}),
    "a short stall": (HEALTHY | dict.fromkeys(STALL, "0+0x14 15 0+0x5"), set()),
    "all down": ({}, {"HAControllerAllDown"}),
    "two of three down": (WITHOUT_QUORUM, {"HAControllerNoLeader"}),
    "a stand-by down": (
        HEALTHY
        | {'ha_controller_db_member_answers{controller_id="3",instance="0"}': 0}
        | {f'ha_controller_db_members{{role="stand-by",instance="{n}"}}': 1 for n in range(3)},
        {"HAControllerMemberDown"},
    ),
    "a cluster of two": (
        HEALTHY | {f'ha_controller_db_quorum_margin{{instance="{n}"}}': 0 for n in range(3)},
        {"HAControllerNotHighlyAvailable"},
    ),
    "a failing worker": (HEALTHY | {'ha_controller_workers_failing{instance="2"}': 1}, {"HAControllerWorkerFailing"}),
    "a model without a holder": (
        HEALTHY | {f'ha_controller_models_without_holder{{instance="{n}"}}': 1 for n in range(3)},
        {"HAControllerModelWithoutHolder"},
    ),
    "a good job": (HEALTHY | job("failing", 0, 0, 0) | job("overdue_seconds", 0, 0, 0), set()),
    "one failed run of a nightly job": (HEALTHY | job("failing", *["0 0 1+0x20"] * 3), {"HAControllerJobFailing"}),
    "a job that has recovered": (HEALTHY | job("failing", *["1+0x9 0+0x10"] * 3), set()),
    "an overdue job": (HEALTHY | job("overdue_seconds", *["0+60x20"] * 3), {"HAControllerJobOverdue"}),
    "old news of a job on one controller": (HEALTHY | job("overdue_seconds", 0, 0, "0+60x20"), set()),
    "connected agents": (HEALTHY | agents("connected", 9) | agents("lost", 0), set()),
    "agents of an earlier version's controller": (HEALTHY | agents("unknown", 3), set()),
    "a machine that reboots": (HEALTHY | agents("lost", "0+0x11 1 1 0+0x5"), set()),
    "an agent that never came": (HEALTHY | agents("not-seen", 1), {"HAControllerAgentMissing"}),
    "a lost agent, and a new primary controller": (
        HEALTHY | agents("lost", "1+0x11 stale", "_x13 1+0x5"),
        {"HAControllerAgentMissing"},
    ),
    "a small disk": (
        HEALTHY | {'ha_controller_disk_free_bytes{instance="2"}': 500 << 20},
        {"HAControllerDiskNearlyFull"},
    ),
    "a database with room": (HEALTHY | database(NEARLY_FULL - 0.01), set()),
    "a nearly full database": (HEALTHY | database(*[NEARLY_FULL] * 3), {"HAControllerDatabaseNearlyFull"}),
    "a database that was cleaned up": (HEALTHY | database("0.9+0x9 0.1+0x10", "0.9+0x9 stale"), set()),
    "a write lock held for minutes": (HEALTHY | dict.fromkeys(LOCK, "_x12 5+60x8"), {"HAControllerWriteLockHeld"}),
    "many slow transactions": (HEALTHY | dict.fromkeys(LOCK, 20), set()),
    "a released write lock": (HEALTHY | dict.fromkeys(LOCK, "5+60x12 stale"), set()),
    "a follower is not scraped": (without(2, HEALTHY), {"HAControllerMemberNotScraped"}),
    "no scheduled backups": ({name: value for name, value in HEALTHY.items() if name not in BACKUP_DUE}, set()),
    "an overdue backup": (OVERDUE, {"HAControllerBackupOverdue"}),
    "a backup by another unit": (OVERDUE | {BACKUP_DUE[1]: DAY}, set()),
    "the unit with the last backup is gone": (OVERDUE | {BACKUP_DUE[1]: f"{DAY}+0x3 stale"}, set()),
    "a schedule that was unset": (OVERDUE | dict.fromkeys(BACKUP_DUE, "-7200+0x3 stale"), set()),
    "an old certificate": (
        HEALTHY | {'ha_controller_certificate_expiry_timestamp_seconds{instance="2"}': 20 * DAY},
        {"HAControllerCertificateExpiresSoon"},
    ),
}
# Each alert that relies on the leader also fires without the leader's metrics.
for situation in (
    "healthy",
    "stalled commits",
    "a stand-by down",
    "a cluster of two",
    "a model without a holder",
    "an overdue job",
    "old news of a job on one controller",
    "a nearly full database",
    "a write lock held for minutes",
):
    told, expected = SITUATIONS[situation]
    SITUATIONS[f"{situation}, leader not scraped"] = without(0, told), expected | {"HAControllerMemberNotScraped"}


def story(name: str, labels: str = "") -> dict[str, Any]:
    """Return a situation as promtool wants it. After 15 minutes, exactly the expected rules fire, each once."""
    series, fires = SITUATIONS[name]
    return {
        "name": name,
        "interval": "1m",
        "input_series": [
            {"series": key.replace("{", f"{{{labels}"), "values": value if isinstance(value, str) else f"{value}+0x20"}
            for key, value in series.items()
        ],
        "promql_expr_test": [
            {
                "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
                "eval_time": "15m",
                "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1} for alert in sorted(fires)],
            }
        ],
    }


@pytest.mark.parametrize("has_topology", [False, True], ids=["as shipped", "for one application"])
def test_each_rule_fires_in_its_own_situation_and_in_no_other(tmp_path: Path, has_topology: bool):
    rules, labels = yaml.safe_load(relations.RULES.read_text()), ""
    if has_topology:
        rules = relations.alert_rules(TOPOLOGY)
        labels = "".join(f'juju_{key}="{TOPOLOGY[key]}",' for key in ("model", "model_uuid", "application"))
    names = {rule["alert"] for group in rules["groups"] for rule in group["rules"]}
    assert names == set().union(*(fires for _, fires in SITUATIONS.values()))
    (tmp_path / "alerts.rules").write_text(yaml.safe_dump(rules))
    stories = {"rule_files": ["alerts.rules"], "tests": [story(name, labels) for name in SITUATIONS]}
    (tmp_path / "stories.yaml").write_text(yaml.safe_dump(stories))

    promtool = prometheus_server.program("promtool")
    done = subprocess.run(
        [promtool, "test", "rules", str(tmp_path / "stories.yaml")], capture_output=True, text=True, check=False
    )

    assert done.returncode == 0, done.stdout + done.stderr


def test_rules_of_one_application_ignore_the_metrics_of_others():
    rules = [rule for group in relations.alert_rules(TOPOLOGY)["groups"] for rule in group["rules"]]

    for rule in rules:
        assert rule["labels"]["juju_application"] == "controller"
        for labels in re.findall(r"ha_controller_\w+(\{[^}]*\})?", rule["expr"]):
            assert 'juju_model="prod"' in labels
            assert 'juju_application="controller"' in labels
