"""A controller's models are isolated from each other, and are destroyed with it."""

import pytest

from clusters import pulse_run
from localjuju import charmcraft
from localjuju.client import ClientError
from localjuju.models import Models


def charm_runs(status):
    return [u["workload-status"]["current"] for u in status["applications"]["pulse"]["units"].values()] == ["active"]


def test_models_share_nothing_and_end_with_their_controller(tmp_path):
    with pulse_run.pulse_run(tmp_path, preload=()) as run:
        models = Models(run.client.home.path)
        first, second = models.add("first"), models.add("second")
        with pytest.raises(ClientError, match="already exists"):
            models.add("first")
        with pytest.raises(ClientError, match="not a valid name"):
            models.add("Not/Valid")

        first.call("deploy", path=str(pulse_run.CHARM), name="pulse")
        first.wait(lambda status: "10.77.0.10" in str(status["machines"]), 10, "a machine with the first address")
        second.call("deploy", path=str(pulse_run.CHARM), name="pulse")

        assert models.names() == ["controller", "first", "second"]
        assert models.client("second").status()["model"]["name"] == "second"
        assert second.status()["machines"]["0"]["ip-addresses"] == ["10.77.0.10"]
        assert run.client.status()["applications"] == {}

        url = second.call("upload-charm", path=str(charmcraft.pack(pulse_run.CHARM, tmp_path)))["charm-url"]
        second.call("remove-application", app="pulse", force=True, no_wait=True)
        before = second.call("changed", revision=-1)["revision"]
        second.wait(lambda status: not status["applications"], 10, "the application is gone")
        second.call("deploy", path=url, name="pulse")
        second.wait(charm_runs, 30, "the packed charm runs")
        assert second.call("changed", revision=before)["revision"] > before

        models.remove("first")
        assert models.names() == ["controller", "second"]
        with pytest.raises(ClientError, match="not found"):
            models.client("first")

        spaces = pulse_run.namespaces_of(second)
        run.client.destroy()
        pulse_run.assert_nothing_left(second, spaces)
