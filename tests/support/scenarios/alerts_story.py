"""Checks that each fault fires its alert. Run it with `unshare --mount --net python alerts_story.py FOLDER`."""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import json
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[3]
sys.path[:0] = [str(ROOT / "lib"), str(ROOT / "src"), str(ROOT / "tests" / "support")]

from clusters import offline  # noqa: E402
from clusters.loopback import Cluster  # noqa: E402
from monitoring import relations  # noqa: E402
from samples.certificate_authority import NOW, TestAuthority  # noqa: E402
from scenarios import slow_link  # noqa: E402
from system import prometheus_server  # noqa: E402
from system.prometheus_server import Prometheus  # noqa: E402

NAMES = {"model": "prod", "model_uuid": "8d0e0000-0000-4000-8000-000000000000", "application": "controller"}
TOPOLOGY = {**NAMES, "unit": "controller/0", "charm_name": "ha-controller"}
HEALTHY_SECONDS = 20
# These have no series before the first fault, machine or backup.
ABSENT_AT_FIRST = (
    "juju_db_errors_total",
    "ha_controller_lease_losses_total",
    "ha_controller_db_lock_held_seconds",
    "ha_controller_agents",
    "ha_controller_backup_last_timestamp_seconds",
)


def quick_rules() -> dict[str, Any]:
    """Return the relation's alert rules, with each minute of waiting shortened to three seconds."""
    rules = relations.alert_rules(TOPOLOGY)
    for group in rules["groups"]:
        for rule in group["rules"]:
            rule["for"] = f"{3 * int(rule.get('for', '0m').removesuffix('m'))}s"
            rule["expr"] = rule["expr"].replace("[2m]", "[6s]")
    return rules


def jobs(cluster: Cluster, count: int) -> list[dict[str, Any]]:
    """Return the scrape job as the Prometheus charm builds it from the relation data."""
    labels = {f"juju_{key}": value for key, value in NAMES.items()}
    targets = [
        {
            "targets": [f"{cluster.address(n)}:{cluster.metrics_port}"],
            "labels": {**labels, "juju_unit": f"controller/{n}"},
        }
        for n in range(count)
    ]
    return [{"job_name": "controllerd", "metrics_path": "/metrics", "static_configs": targets}]


def mount(folder: Path, options: str) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", str(folder)], check=True)


def check_dashboard(prometheus: Prometheus) -> None:
    """Check that each dashboard query returns data from a running cluster."""
    for panel in json.loads(relations.DASHBOARD.read_text())["panels"]:
        for target in panel["targets"]:
            expression = target["expr"].replace("$__rate_interval", "10s")
            found = prometheus.query(expression)
            assert found or any(name in expression for name in ABSENT_AT_FIRST), expression


async def stall_commits(cluster: Cluster, prometheus: Prometheus) -> None:
    """Replicate a large transaction over a slow link until the alert fires. Leases expire too, so others may fire."""
    with contextlib.closing(offline.database(cluster, range(4))) as database:
        await database.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, content BLOB)")
        slow_link.limit_rate(20)
        insert = asyncio.create_task(database.execute(slow_link.INSERT_MIB, [40], deadline_seconds=120))
        await asyncio.to_thread(cluster.wait, lambda: "HAControllerCommitsStalled" in prometheus.firing(), "the alert")
        slow_link.limit_rate(10_000)
        await insert


def tell(cluster: Cluster, prometheus: Prometheus) -> None:
    def fires(*names: str) -> None:
        """Wait until exactly these alerts fire."""
        cluster.wait(lambda: prometheus.firing() == set(names), f"these alerts: {names}", 60)
        print(f"{time.monotonic():.0f} s: {names}")

    cluster.wait(lambda: len(prometheus.query("ha_controller_info")) == 4, "all four are scraped")
    time.sleep(HEALTHY_SECONDS)
    assert prometheus.query(f'max_over_time(ALERTS{{alertstate="firing"}}[{HEALTHY_SECONDS}s])') == []
    check_dashboard(prometheus)

    (standby,) = (n for n, role in cluster.roles(0).items() if role == "stand-by")
    cluster.kill(standby)
    fires("HAControllerMemberDown")
    cluster.start(standby)
    fires()

    mount(cluster.root, "remount,size=600m")
    fires("HAControllerDiskNearlyFull")
    mount(cluster.root, "remount,size=3g")
    fires()

    assert cluster.authority is not None
    cluster.authority.write(cluster.state_dir(1) / "tls", "1", NOW - datetime.timedelta(days=345))
    fires("HAControllerCertificateExpiresSoon")
    cluster.certify(1)
    fires()

    asyncio.run(stall_commits(cluster, prometheus))
    fires()

    cluster.kill(0, 1, 2)
    fires("HAControllerNoLeader")
    cluster.kill(3)
    fires("HAControllerAllDown")
    cluster.start(*range(4))
    fires()

    # The alerts clear at the first scrape, which may happen before the nodes are serving.
    cluster.settled(4)
    for n in (2, 3):
        _, answer = cluster.request(n, "POST", "/leave", 40)
        assert answer["left"], answer
        cluster.terminate(n)
    cluster.configure([0, 1], departed=["2", "3"])
    fires("HAControllerNotHighlyAvailable")


def main(folder: Path) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up", "mtu", "1500"], check=True)
    disk = folder / "disk"
    disk.mkdir()
    mount(disk, "size=3g")
    with Cluster(disk, 80, tls=True) as cluster:
        # Old enough to have signed a certificate that expires soon.
        cluster.authority = TestAuthority(NOW - datetime.timedelta(days=350))
        cluster.authority.now = NOW
        cluster.metrics_port = 17667
        # A transaction in parts would keep committing on the slow link.
        cluster.constants["dbaccessor.dqlite.workarounds.size_limits.SPLIT_BYTES"] = 64 << 20
        cluster.form(4)
        cluster.wait(lambda: all(cluster.metrics(n) for n in range(4)), "all serve their metrics")
        address = f"127.80.{os.getpid() % 250}.9"
        with prometheus_server.running(folder / "prometheus", address, jobs(cluster, 4), quick_rules()) as prometheus:
            cluster.wait(prometheus.is_ready, "Prometheus is ready")
            tell(cluster, prometheus)
    print("told")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
