"""The package of docs/how-to/write-a-manifold.md runs unchanged, on one controller at a time."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from clusters import hactl
from clusters.loopback import Cluster
from controller.plugins import wheels
from system.typed_commands import block

PAGE = Path(__file__).parents[3] / "docs" / "how-to" / "write-a-manifold.md"
RELEASED = Path(__file__).parents[2] / "golden" / "released-docs" / PAGE.name


def written(page: Path, folder: Path) -> Path:
    """Return the directory that contains the page's two files."""
    folder.mkdir()
    for name, language in (("census.py", "python"), ("pyproject.toml", "toml")):
        (text,) = re.findall(rf"```{language}\n(.*?)```", page.read_text(), re.DOTALL)
        (folder / name).write_text(text)
    return folder


@pytest.fixture
def package(tmp_path: Path) -> Path:
    """The directory with the page's unpacked wheel. pip creates `wheels/` first, which setuptools must not package."""
    folder = written(PAGE, tmp_path / "source")
    build = [sys.executable, "-m", "pip", "wheel", "-q", "--wheel-dir", "wheels", "."]
    subprocess.run([*build, "--no-index", "--no-build-isolation", "--no-cache-dir"], cwd=folder, check=True, timeout=60)
    wheels.unpack([path.read_bytes() for path in folder.glob("wheels/*.whl")], tmp_path / "package")
    return tmp_path / "package"


def census(cluster: Cluster, n: int, database: str) -> list[list[str]]:
    """Return the table's rows in order, or [] while the table does not exist."""
    question = {"namespace": database, "sql": "SELECT holder, token FROM census ORDER BY number"}
    status, answer = cluster.request(n, "POST", "/sql", document=question)
    return answer["rows"] if status == 200 else []


def test_census_worker_runs_on_one_controller_and_fails_over(cluster: Cluster, package: Path):
    cluster.paths.append(package)
    cluster.constants["controller.leases.timing.DURATION_SECONDS"] = 3.0
    cluster.settings["network-latency-ms"] = 30
    cluster.form(3)
    cluster.wait(lambda: hactl.run(cluster.state_dir(0), "models").returncode == 0, "models can be asked for")
    (model,) = hactl.ask(cluster.state_dir(0), "models")["models"]
    database = f"model-{model['uuid']}"
    cluster.wait(lambda: len(census(cluster, 0, database)) > 3, "it counts", 30)
    ((holder, _),) = {tuple(row) for row in census(cluster, 0, database)}

    cluster.kill(int(holder))
    others = [n for n in range(3) if n != int(holder)]
    cluster.wait(lambda: census(cluster, others[0], database)[-1:][0][0] != holder, "another goes on", 30)
    cluster.start(int(holder))
    cluster.wait(lambda: cluster.serving(0, 1, 2), "the one that was killed is back", 40)
    before = len(census(cluster, 0, database))
    cluster.wait(lambda: len(census(cluster, 0, database)) > before + 5, "it goes on counting")

    told = census(cluster, 0, database)
    assert len({holder for holder, _ in told}) == 2
    tokens = [tuple(map(int, token.split("."))) for _, token in told]
    assert tokens == sorted(tokens), "a write used an older token than an earlier write"
    for n in range(3):
        report = json.loads(hactl.run(cluster.state_dir(n), "engine", "--format", "json").stdout)
        manager = report["manifolds"]["model-worker-manager"]["report"]
        assert manager["plugins"]["census"] == {
            "source": "census:manifolds",
            "state": "in use",
            "manifolds": ["census"],
        }
        states = manager["models"][model["uuid"]]["manifolds"]["census"]["state"]
        assert states == ("started" if str(n) == told[-1][0] else "stopped")


@pytest.mark.long
def test_census_worker_for_the_whole_cluster(cluster: Cluster, package: Path):
    program = package / "census.py"
    program.write_text(program.read_text() + block("write-a-manifold", "One worker for the whole cluster"))
    (entry_points,) = package.glob("*.dist-info/entry_points.txt")
    entry_points.write_text(entry_points.read_text().replace(".model_manifolds", ".manifolds"))
    cluster.paths.append(package)

    cluster.form(1)

    cluster.wait(lambda: census(cluster, 0, "controller"), "it counts", 30)


def test_the_program_of_the_previous_release_still_runs(cluster: Cluster, tmp_path: Path):
    folder = written(RELEASED, tmp_path / "source")
    setup = [sys.executable, "-c", "import setuptools; setuptools.setup()", "-q", "egg_info"]
    subprocess.run(setup, cwd=folder, check=True, timeout=60)
    cluster.paths.append(folder)

    cluster.form(1)

    cluster.wait(lambda: cluster.status(0)["workers"]["ready"], "the workers are ready")
    (model,) = cluster.request(0, "GET", "/models")[1]["models"]
    cluster.wait(lambda: census(cluster, 0, f"model-{model['uuid']}"), "it counts", 30)
