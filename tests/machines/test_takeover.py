"""Three controllers start containers on a real LXD, while the responsible one fails, or LXD cannot be reached."""

import asyncio
import signal
import time
from collections.abc import Iterator

import msgspec
import pytest

from clusters import api_cluster, hactl
from clusters.routed import RoutedCluster
from controller.domain.providers.lxd.project import Project
from controller.domain.providers.lxd.rest import Rest
from controller.domain.providers.lxd.tags import Tags
from controller.unit import lxd_settings
from dbaccessor.support import files
from injection.lossy_proxy import LossyProxy
from system import real_lxd

pytestmark = pytest.mark.needs("root")

ALL = (0, 1, 2)
WAIT_SECONDS = 400


@pytest.fixture
def cluster(tmp_path_factory, cluster_uuid) -> Iterator[RoutedCluster]:
    with RoutedCluster(tmp_path_factory.mktemp("lxd")) as cluster:
        cluster.settings = {"cluster-uuid": cluster_uuid}
        cluster.connect(len(ALL))
        api_cluster.form(cluster, len(ALL))
        yield cluster


def provide(cluster, settings) -> None:
    for n in ALL:
        files.replace(cluster.state_dir(n) / lxd_settings.FILE_NAME, msgspec.json.encode(settings))


def wait(cluster, what: str, fact) -> None:
    """Poll only once a second, because most of these facts start processes."""
    cluster.wait(lambda: fact() or time.sleep(1), what, WAIT_SECONDS)


def machines(cluster, n: int, field: str) -> list[str]:
    status, answer = cluster.request(n, "POST", "/machines", 30, {"model": "controller"})
    return [machine[field] for machine in answer["machines"]] if status == 200 else []


def model_report(cluster, n: int) -> tuple[str, dict]:
    """Return the uuid of the only model, and the report of its provisioner on this controller."""
    manager = cluster.request(n, "GET", "/report", 30)[1]["manifolds"]["model-worker-manager"]
    ((uuid, model),) = manager["report"]["models"].items()
    return uuid, model["manifolds"]["compute-provisioner"]


def responsible(cluster) -> list[int]:
    return [n for n in ALL if model_report(cluster, n)[1]["state"] == "started"]


def wait_for_agents(cluster, containers) -> None:
    for name in containers:
        wait(cluster, f"the agent in {name}", lambda name=name: real_lxd.is_connected(name))


@pytest.mark.parametrize("fault", ["kill", "freeze"])
def test_five_machines_get_five_containers_even_if_their_controller_fails(cluster, settings, cluster_uuid, fault):
    provide(cluster, settings)
    hactl.ask(cluster.state_dir(0), "add-machine", "-n", "5")
    # The kill comes while LXD creates the containers, and the freeze while the agents are installed.
    filters = ["status=running"] if fault == "freeze" else []
    cluster.wait(lambda: real_lxd.containers(cluster_uuid, *filters), "the first container", WAIT_SECONDS)
    (victim,) = responsible(cluster)
    other = (victim + 1) % len(ALL)
    assert "starting" in machines(cluster, other, "state")

    getattr(cluster, fault)(victim)
    wait(cluster, "five started machines", lambda: machines(cluster, other, "state") == ["started"] * 5)
    instances = set(machines(cluster, other, "instance"))
    wait_for_agents(cluster, instances)
    if fault == "kill":
        cluster.start(victim)
    else:
        cluster.signal(victim, signal.SIGCONT)
    cluster.settled(len(ALL))

    address = cluster.add_address(victim, 3)
    for name in instances:
        conf = ("exec", name, "--", "cat", "/var/lib/ha-agent/agent.conf")
        wait(cluster, f"the new address in {name}", lambda conf=conf: address in real_lxd.lxc(*conf).stdout)
        # A new login proves that no repeated start has overwritten the agent's secret.
        real_lxd.lxc("exec", name, "--", "systemctl", "restart", "ha-agentd")
    wait_for_agents(cluster, instances)
    wait(cluster, "their presence", lambda: machines(cluster, other, "agent") == ["connected"] * 5)
    assert len(instances) == 5
    assert real_lxd.containers(cluster_uuid) == instances


def test_an_outage_of_lxd_shows_in_the_status_and_loses_nothing(cluster, settings, cluster_uuid):
    here = cluster.state_dir(0)
    host, port = settings.endpoint()
    with LossyProxy({0: port}, host=cluster.ROUTER, target_host=host) as relay:
        provide(cluster, msgspec.structs.replace(settings, url=f"https://{cluster.ROUTER}:{relay.ports[0]}"))
        hactl.ask(here, "add-machine", "-n", "2")
        wait(cluster, "two machines", lambda: machines(cluster, 0, "state") == ["started"] * 2)

        relay.cut()
        hactl.ask(here, "remove-machine", "1")
        hactl.ask(here, "add-machine")
        wait(cluster, "both reasons", lambda: str(machines(cluster, 0, "reason")).count("cannot reach LXD") == 2)
        wait(cluster, "the status", lambda: "cannot reach LXD" in cluster.status(0)["cluster"]["problem"])
        status = hactl.run(here, "status")
        assert "cannot reach LXD" in status.stdout
        assert status.returncode == 3
        assert machines(cluster, 0, "state")[:2] == ["started", "stopping"]

        relay.heal()
        wait(cluster, "the backlog", lambda: machines(cluster, 0, "state") == ["started", "stopped", "started"])
        wait(cluster, "a healthy cluster", lambda: cluster.status(0)["cluster"]["health"] == "healthy")

    kept, _, added = machines(cluster, 0, "instance")
    assert real_lxd.containers(cluster_uuid) == {kept, added}
    wait_for_agents(cluster, (kept, added))
    key = settings.client_key.splitlines()[2].encode()
    for n in ALL:
        cluster.terminate(n)
    assert {path.name for path in cluster.root.rglob("*") if path.is_file() and key in path.read_bytes()} == {
        "lxd.json"
    }


def test_the_sweep_deletes_a_container_that_was_created_too_late(cluster, settings, cluster_uuid):
    hactl.ask(cluster.state_dir(0), "add-machine")
    (removed,) = hactl.ask(cluster.state_dir(0), "remove-machine", "0")["machines"]
    late = Tags(cluster_uuid, model_report(cluster, 0)[0], removed["uuid"])
    project = Project(Rest(settings))
    asyncio.run(project.create(late.name, asyncio.run(project.fingerprint(settings.image)), "", late.config))
    copy = f"copy-{cluster_uuid}"
    real_lxd.lxc("copy", late.name, copy)

    provide(cluster, settings)

    wait(cluster, "the sweep", lambda: late.name not in real_lxd.containers(cluster_uuid))
    assert real_lxd.containers(cluster_uuid) == {copy}


def test_a_restore_deletes_no_container(cluster, settings, cluster_uuid):
    here = cluster.state_dir(0)
    backup = str(cluster.root / "backup.tar")
    provide(cluster, settings)
    hactl.ask(here, "add-machine")
    wait(cluster, "the first machine", lambda: machines(cluster, 0, "state") == ["started"])
    hactl.ask(here, "backup", backup)
    hactl.ask(here, "add-machine")
    hactl.ask(here, "add-model", "later")
    hactl.ask(here, "add-machine", "--model", "later")
    wait(cluster, "the later machine", lambda: machines(cluster, 0, "state") == ["started"] * 2)
    wait(cluster, "the later model's container", lambda: len(real_lxd.containers(cluster_uuid)) == 3)
    first, _ = machines(cluster, 0, "instance")
    later = real_lxd.containers(cluster_uuid) - {first}
    for n in ALL:
        cluster.terminate(n)

    restored = hactl.ask(here, "restore", backup, "--put-aside", "--force", "--partial")

    for n in ALL:
        cluster.start(n)
    cluster.settled(len(ALL))
    wait(cluster, "the restored machine", lambda: machines(cluster, 0, "instance") == [first])
    wait(cluster, "a sweep", lambda: any("spared" in (model_report(cluster, n)[1].get("report") or {}) for n in ALL))
    hactl.ask(here, "remove-machine", "0")
    wait(cluster, "the removal", lambda: machines(cluster, 0, "state") == ["stopped"])
    assert real_lxd.containers(cluster_uuid) == later
    assert {each["instance"] for each in hactl.ask(here, "machines")["unknown-instances"]} == later
    assert [name.partition("-")[0] for name in restored["removed"]] == ["model"]
