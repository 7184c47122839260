"""The metrics of the dependency engines, the API and backups, and their entries in the reference."""

from __future__ import annotations

import datetime
import re
from pathlib import Path
from typing import Any

from controller.controllerd import metrics
from dbaccessor.member.reporting.metrics import backup_metrics
from dbaccessor.state.backup_times import BackupTimes

PAGE = Path(__file__).parents[4] / "docs" / "reference" / "metrics.md"
REPORT = {"manifolds": {"sockets": {"state": "started"}, "models": {"state": "stopped"}}}


def collected(starts: dict[tuple[str, ...], float], report: dict[str, Any] = REPORT) -> dict[tuple[str, ...], float]:
    return {
        (sample.name, *sample.labels.values()): sample.value
        for family in metrics.collect(report, starts)
        for sample in family.samples
    }


def test_worker_starts_and_running_workers_are_exported():
    assert collected({("controller", "sockets"): 1, ("model", "undertaker"): 3}) == {
        ("ha_controller_engine_worker_starts_total", "controller", "sockets"): 1,
        ("ha_controller_engine_worker_starts_total", "model", "undertaker"): 3,
        ("ha_controller_engine_worker_running", "sockets"): 1,
        ("ha_controller_engine_worker_running", "models"): 0,
    }


def test_engine_and_api_series_match_the_reference():
    starts = {("controller", "sockets"): 1.0}

    documented = set(re.findall(r"^\| `(ha_controller_(?:engine|api)_\w+)`", PAGE.read_text(), re.MULTILINE))
    told = with_setter({"fallbacks": [], "skipped": []})["manifolds"] | with_api()["manifolds"]
    assert {key[0] for key in collected(starts, {"manifolds": told})} == documented


def with_setter(report: dict[str, Any]) -> dict[str, Any]:
    return {"manifolds": {**REPORT["manifolds"], "api-address-setter": {"state": "started", "report": report}}}


def test_address_fallbacks_and_skipped_controllers_are_exported():
    found = collected({}, with_setter({"fallbacks": ["1", "2"], "skipped": ["3"]}))

    assert found["ha_controller_api_address_fallbacks",] == 2
    assert found["ha_controller_api_address_skipped",] == 1


def with_api(**told: Any) -> dict[str, Any]:
    report = {
        "served": True,
        "connections": 3,
        "agents": 2,
        "not-logged-in": 1,
        "refused": {"no-tls": 2},
        "failed-logins": 5,
        "failed-logins-held-back": 4,
        **told,
    }
    return {"manifolds": {**REPORT["manifolds"], "api-server": {"state": "started", "report": report}}}


def test_connections_and_failed_logins_are_counted_where_the_api_is_served():
    found = collected({}, with_api())

    assert found["ha_controller_api_connections", "yes"] == 3
    assert found["ha_controller_api_connections", "no"] == 1
    assert found["ha_controller_api_connections_refused_total", "no-tls"] == 2
    assert found["ha_controller_api_logins_failed_total", "denied"] == 5
    assert found["ha_controller_api_logins_failed_total", "held-back"] == 4
    assert not [key for key in collected({}, with_api(served=False)) if "_api_" in key[0]]


def test_known_backup_times_are_exported_and_documented():
    made = datetime.datetime(2026, 12, 21, 3, 30, tzinfo=datetime.UTC)

    def told(times: BackupTimes) -> dict[str, float]:
        return {sample.name: sample.value for family in backup_metrics(times) for sample in family.samples}

    assert told(BackupTimes()) == {}
    found = told(BackupTimes(made, made + datetime.timedelta(days=1)))
    documented = re.findall(r"^\| `(ha_controller_backup_\w+)`", PAGE.read_text(), re.MULTILINE)
    assert found == dict(zip(documented, (made.timestamp(), made.timestamp() + 86400), strict=True))


def test_health_series_match_the_reference():
    health = {"state": "started", "report": {"ready": True, "failing": 2, "models-without-holder": 1}}

    found = collected({}, {"manifolds": {"health": health}})

    documented = re.findall(r"^\| `(ha_controller_(?:workers|models)_\w+)`", PAGE.read_text(), re.MULTILINE)
    assert [found[name,] for name in documented] == [2, 1]


def test_agents_are_counted_by_controller_and_by_presence():
    census = {"state": "started", "report": {"agents": {"web": {"connected": 5, "lost": 1}}}}

    found = collected({}, {"manifolds": {**with_api()["manifolds"], "agent-census": census}})

    assert found["ha_controller_api_agents",] == 2
    assert found["ha_controller_agents", "web", "lost"] == 1
