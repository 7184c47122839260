"""The units of release 0.5.0 continue with their models, users, applications and jobs, from their disks or a backup."""

import ast
import hashlib
from pathlib import Path

import pytest

from system import private_network

FOLDER = Path(__file__).parents[3] / "golden" / "released-data" / "format-5"
LEDGER = FOLDER / "ledger-1-py3-none-any.whl"
VALUES = [(1, "café ☕ 漢字", 0.1, "X'00FF'"), (2, None, -1e308, "NULL"), (2**63 - 1, "", 3.0, "X''")]

# The samples have no private keys, so each unit gets a new certificate. The last line is all that was found.
UNITS = """
import gzip, pathlib, subprocess, sys
from clusters import hactl, offline
from clusters.cut_cluster import CutCluster
from dbaccessor.network.tls import grants
from samples import job_files

def ask(path, **body):
    status, answer = cluster.request(0, "POST" if body else "GET", path, 25, body or None)
    assert status == 200, answer
    return answer

def rows(name, sql):
    return [tuple(row) for row in ask("/sql", namespace=name, sql=sql)["rows"]]

def unpack(n):
    return ["tar", "xf", folder / f"charm-{n}.tar.gz", "-C", cluster.state_dir(n)]

folder, source = pathlib.Path(sys.argv[1]), sys.argv[2]
with job_files.open_folder() as root, CutCluster(root, prefix="10.77.0") as cluster:
    numbers = range(3 if source == "disks" else 1)
    if source == "disks":
        for n in numbers:
            cluster.state_dir(n).mkdir(mode=0o700)
            subprocess.run(unpack(n), check=True)
            cluster.certify(n)
    else:
        cluster.configure([0])
        (root / "backup.tar").write_bytes(gzip.decompress((folder / "backup.tar.gz").read_bytes()))
        restored = offline.hactl("restore", root / "backup.tar", "--into", cluster.state_dir(0), "--new-cluster")
        assert "census 1, ledger 1, tally 1" in restored.stdout + restored.stderr, restored
        # The charm writes this file, so a backup lacks it.
        subprocess.run([*unpack(0), "./job-settings.json"], check=True)
    cluster.start(*numbers)
    cluster.wait(lambda: cluster.serving(*numbers), "all serve")
    cluster.wait(lambda: "up to date" in hactl.run(cluster.state_dir(0), "workers").stdout, "the workers are loaded")
    cluster.wait(lambda: cluster.status(0).get("workers", {}).get("ready"), "the workers are ready")
    hactl.ask(cluster.state_dir(0), "run-job", "tally", "--wait")
    print({
        "released": [rows(name, "SELECT n, word, x, quote(b) FROM released") for name in ("controller", "app-shop")],
        "owners": rows("controller", "SELECT * FROM controller_database_owner"),
        "grants": [(grant.database, grant.max_mib) for grant in grants.read(cluster.state_dir(0) / "tls")],
        "machines": {model: ask("/machines", model=model)["machines"] for model in ("controller", "prod")},
        "spaces": ask("/spaces")["spaces"],
        "users": ask("/users")["users"],
        "history": rows("controller", "SELECT text FROM controller_event"),
        "packages": ask("/workers")["installed"]["wheels"] + ask("/jobs/packages")["packages"],
        "jobs": ask("/jobs", name="")["jobs"],
        "runs": {name: ask("/jobs/runs", name=name, limit=500)["runs"][::-1] for name in ("post", "audit", "weekend")},
        "tally": rows("job-tally", "SELECT slot, word, size, token_length FROM tally"),
    })
"""


@pytest.mark.long
@pytest.mark.parametrize("source", ["disks", "backup"])
def test_released_units_continue_with_all_that_they_stored(source):
    found = ast.literal_eval(private_network.run_isolated(UNITS, FOLDER, source).splitlines()[-1])

    assert found["released"] == [VALUES, VALUES]
    assert found["owners"] == [("app-shop", "shop")]
    assert found["grants"] == ([("app-shop", 64)] if source == "disks" else [])
    machines = {model: [(m["state"], m["manual"]) for m in listed] for model, listed in found["machines"].items()}
    assert machines == {"controller": [("started", True)], "prod": [("started", False)] * 2}
    assert all(m["agent"] != "not-seen" for listed in found["machines"].values() for m in listed)
    assert {"name": "agents", "subnets": ["10.77.0.0/24"]} in found["spaces"]
    assert {user["name"]: user["state"] for user in found["users"]} == {
        "admin": "not registered",
        "ann": "registered",
        "bob": "disabled",
        "shop-1-63255852@relation": "registered",
    }
    assert len(found["history"]) >= 38
    assert {("add model prod",), ("disable user bob",), ("install census-1-py3-none-any.whl",)} <= set(found["history"])
    assert {package["name"]: package["sha256"][:16] for package in found["packages"]} == {
        "census": "aafd7e04e97f9cf7",
        "ledger": "13699d4608a8a204",
        "tally": "f5cd440015931ad6",
    }
    check_jobs(found)


def check_jobs(found):
    assert {(job["name"], job["model"]): (job["schedule"], job["state"] == "paused") for job in found["jobs"]} == {
        ("audit", ""): ("every 10 s", False),
        ("post", ""): ("every 60 s", True),
        ("sweep", "controller"): ("30 3 * * * UTC", False),
        ("sweep", "prod"): ("30 3 * * * UTC", True),
        ("tally", ""): ("every 60 s", False),
        ("weekend", ""): ("0 8 * * SAT,SUN Europe/Berlin", False),
    }
    runs = {name: [(run["slot"], run["outcome"]) for run in listed] for name, listed in found["runs"].items()}
    assert runs["post"][:3] == [
        ("2026-12-31T01:31:00Z", "failed"),
        ("2026-12-31T01:31:00Z", "succeeded"),
        ("2026-12-31T01:32:00Z", "skipped"),
    ]
    assert all("posting café with ***" in run["output"] for run in found["runs"]["post"][:2])
    assert ("2026-12-31T01:30:30Z", "failed") in runs["audit"]
    assert ("2026-12-27T07:00:00Z", "succeeded") in runs["weekend"]
    first, second, *_, new = found["tally"]
    assert [first, second] == [(f"2026-12-31 01:{minute}:00+00:00", "café", 20, 17) for minute in (31, 32)]
    assert new[1:] == ("café", 20, 17)


@pytest.mark.long
def test_a_released_wheel_is_installed_and_its_job_runs(cluster):
    cluster.ready(1).ask("install-workers", LEDGER)

    (run,) = cluster.ask("run-job", "weekend", "--wait")["runs"]

    assert run["outcome"] == "succeeded"
    (package,) = cluster.request(0, "GET", "/jobs/packages")[1]["packages"]
    assert package["sha256"] == hashlib.sha256(LEDGER.read_bytes()).hexdigest()
