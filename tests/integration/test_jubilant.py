"""jubilant, as its authors made it, drives the charm. The tests share two units; the last one removes one of them."""

from collections.abc import Iterator
from pathlib import Path

import jubilant
import pytest

APP = "controller"


def wait_for(juju: jubilant.Juju, units: int) -> None:
    """Wait until the application has so many units, and they are active."""

    def ready(status: jubilant.Status) -> bool:
        return len(status.apps[APP].units) == units and jubilant.all_active(status, APP)

    juju.wait(ready, error=jubilant.any_error, delay=0.3)


@pytest.fixture(scope="module")
def juju(charm_file: Path, waits: dict[str, float]) -> Iterator[jubilant.Juju]:
    """Yield a model with a unit of the charm, to which another one was added."""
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
    led = [juju.exec("is-leader", unit=unit).stdout.strip() for unit in juju.status().apps[APP].units]
    with pytest.raises(jubilant.TaskError) as failed:
        juju.exec("exit 3", unit=f"{APP}/leader")

    assert sorted(led) == ["False", "True"]
    assert failed.value.task.return_code == 3


def test_a_unit_is_removed_and_the_other_one_continues(juju: jubilant.Juju):
    juju.remove_unit(f"{APP}/1")
    wait_for(juju, 1)

    assert juju.run(f"{APP}/0", "get-cluster").results["members"] == "1"
