"""Drives the charm with unmodified jubilant. The tests share two units, until the removal test removes one."""

import os
from collections.abc import Iterator
from pathlib import Path

import jubilant
import machines
import pytest

from system.typed_commands import block

APP = "controller"
HELLO = """
import ops

class Hello(ops.CharmBase):
    def __init__(self, framework):
        super().__init__(framework)
        framework.observe(self.on.greet_action, self.greet)
        self.unit.status = ops.ActiveStatus()

    def greet(self, event):
        event.set_results({"said": self.config["greeting"]})

ops.main(Hello)
"""


def wait_for(juju: jubilant.Juju, units: int) -> None:
    """Wait until the application has this many units, and all are active."""

    def ready(status: jubilant.Status) -> bool:
        return len(status.apps[APP].units) == units and jubilant.all_active(status, APP)

    juju.wait(ready, error=jubilant.any_error, delay=0.3)


@pytest.fixture(scope="module")
def juju(charm_file: Path, waits: dict[str, float]) -> Iterator[jubilant.Juju]:
    """Yield a model in which the charm was deployed with one unit and then scaled to two."""
    with jubilant.temp_model() as juju:
        juju.wait_timeout = waits["timeout"]
        juju.deploy(charm_file, APP)
        juju.add_unit(APP)
        wait_for(juju, 2)
        yield juju


def test_get_cluster_lists_both_members(juju: jubilant.Juju):
    task = juju.run(f"{APP}/leader", "get-cluster")

    assert (task.results["members"], task.results["health"]) == ("2", "healthy")


def test_an_option_is_set_and_reset(juju: jubilant.Juju):
    before = juju.config(APP)["network-latency-ms"]
    juju.config(APP, {"network-latency-ms": 20})
    changed = juju.config(APP)["network-latency-ms"]
    juju.config(APP, reset="network-latency-ms")

    assert (changed, juju.config(APP)["network-latency-ms"]) == (20, before)


def test_commands_run_in_a_context_of_their_unit(juju: jubilant.Juju):
    is_leader_outputs = [juju.exec("is-leader", unit=unit).stdout.strip() for unit in juju.status().apps[APP].units]
    with pytest.raises(jubilant.TaskError) as failed:
        juju.exec("exit 3", unit=f"{APP}/leader")

    assert sorted(is_leader_outputs) == ["False", "True"]
    assert failed.value.task.return_code == 3


def test_a_unit_is_removed_and_the_other_one_continues(juju: jubilant.Juju):
    juju.remove_unit(f"{APP}/1")
    wait_for(juju, 1)

    assert juju.run(f"{APP}/0", "get-cluster").results["members"] == "1"


@pytest.mark.long
@pytest.mark.skipif(not machines.ON_LOCALJUJU, reason="only localjuju deploys a source tree")
@pytest.mark.skipif("CHARM_PATH" in os.environ, reason="the units may be containers, which need a packed charm")
def test_the_example_in_the_localjuju_docs_passes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    (tmp_path / "metadata.yaml").write_text("name: hello\n")
    (tmp_path / "config.yaml").write_text("options: {greeting: {type: string}}\n")
    (tmp_path / "actions.yaml").write_text("greet: {}\n")
    (tmp_path / "src").mkdir()
    (tmp_path / "src" / "charm.py").write_text(HELLO)
    monkeypatch.chdir(tmp_path)

    exec(block("../tools/localjuju/README", "Test your own charm", 1) + "test_unit_greets()", {})
