"""What hactl reports about leases, and how their rows are pruned after their model is destroyed."""

from __future__ import annotations

import re

import pytest

from clusters import hactl
from clusters.loopback import Cluster


def rows(cluster: Cluster, sql: str, namespace: str = "controller") -> list[list[object]]:
    found: list[list[object]] = cluster.request(0, "POST", "/sql", document={"namespace": namespace, "sql": sql})[1][
        "rows"
    ]
    return found


def held(cluster: Cluster, *models: str) -> bool:
    status, told = cluster.request(0, "GET", "/leases")
    if status != 200 or sum(lease["holder"] == "0" for lease in told["leases"]) <= len(models):
        return False  # Not worth a process yet.
    done = hactl.run(cluster.state_dir(0), "leases")
    if done.returncode:  # The list ends with a sentence then.
        return False
    found = {line.split()[0]: line.split()[2] for line in done.stdout.splitlines()[1:]}
    return found == dict.fromkeys(("(controllers)", *models), "0")


def test_leases_are_shown_by_name_with_holder_and_token(cluster: Cluster):
    cluster.form(1)
    cluster.wait(lambda: held(cluster, "controller"), "a lone controller holds all there is")
    hactl.ask(cluster.state_dir(0), "add-model", "staging")
    cluster.wait(lambda: held(cluster, "controller", "staging"), "and the new one's")

    told = hactl.ask(cluster.state_dir(0), "leases")
    assert told["holder"] == "0"
    assert {(lease["holder"], lease["token"], lease["late-renewals"]) for lease in told["leases"]} == {("0", "1.1", 0)}


def test_hactl_leases_without_a_database_reports_no_lease_manager(cluster: Cluster):
    cluster.start(0)
    cluster.wait(lambda: cluster.state(0) == "waiting", "it waits")

    done = hactl.run(cluster.state_dir(0), "leases")
    assert (done.returncode, done.stdout) == (4, "")
    assert "lease-manager is not running on this controller" in done.stderr


@pytest.mark.long
def test_only_leases_and_fences_of_destroyed_models_are_pruned(cluster: Cluster):
    cluster.constants["controller.domain.pruner._EVERY_SECONDS"] = 3.0
    cluster.constants["controller.leases.timing.DURATION_SECONDS"] = 1.2
    cluster.constants["controller.leases.timing.FAILOVER_SECONDS"] = 0.1
    cluster.settings["network-latency-ms"] = 2
    cluster.form(1)
    cluster.wait(lambda: held(cluster, "controller"), "it is responsible")
    *gone, kept = (
        cluster.request(0, "POST", "/models/add", 20, {"name": name})[1]["uuid"]
        for name in ("gone-0", "gone-1", "kept")
    )
    cluster.wait(lambda: held(cluster, "controller", "gone-0", "gone-1", "kept"), "all are held")
    for n in range(2):
        hactl.ask(cluster.state_dir(0), "destroy-model", "--yes", f"gone-{n}")
    # The holder of this lease died with its model: no controller renews it, and none waits for it.
    stranded = "11111111-2222-4333-8444-555555555555"
    row = f"'{stranded}', '{stranded}', 'dead', 'x', 1, 7, 9, 1500, 1, 0, 1"
    insert = f"INSERT INTO lease SELECT namespace, {row} FROM lease LIMIT 1"
    done = cluster.request(0, "POST", "/sql/write", document={"namespace": "leases", "sql": insert, "apply": True})
    assert done == (200, {"rows-affected": 1, "applied": True})

    assert cluster.terminate(0) == 0
    cluster.start(0)  # The pruner begins at once.

    def left() -> set[object]:
        return {model for (model,) in rows(cluster, "SELECT model FROM lease", "leases")}

    cluster.wait(lambda: cluster.serving(0), "it serves again")
    cluster.wait(lambda: not left() & {*gone}, "the leases that were given up are gone")
    cluster.wait(lambda: stranded not in left(), "and the one that was not", 40)
    cluster.wait(lambda: held(cluster, "controller", "kept"), "all that is in use is there")
    fences = {str(name) for (name,) in rows(cluster, "SELECT name FROM fence")}
    assert not {f"singular-controller/{uuid}/{uuid}" for uuid in gone} & fences
    pruned = re.findall(r"and (\d+) fences of deleted models", (cluster.root / "0.log").read_text())
    assert sum(map(int, pruned)) >= len(gone), "there were fences to prune"
    assert {kept, "loopback"} <= left()
    hearts = lambda: len(rows(cluster, "SELECT incarnation FROM heartbeat", "leases"))  # noqa: E731
    cluster.wait(lambda: hearts() == 1, "the heartbeat of the former process is gone")
