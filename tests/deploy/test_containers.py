"""Compose and Kubernetes parse the example's files, and the resulting configuration runs without losing an order."""

import contextlib
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time

import pytest

from system import control_plane
from system.pods import EXAMPLE, Image, Namespaces, Network, Pod

ASK = "import sys, urllib.request as r; print(r.urlopen(r.Request(sys.argv[1], method=sys.argv[2])).read().decode())"


def until(what, fact):
    deadline = time.monotonic() + 200
    while not (found := fact()):
        assert time.monotonic() < deadline, f"not in time: {what}"
        time.sleep(0.2)
    return found


def succeeds(line):
    return subprocess.run(line, capture_output=True, timeout=100).returncode == 0


def owned(path, uid, gid, mode):
    os.chown(path, uid, gid)
    path.chmod(mode)
    return path


@pytest.fixture
def image(folder, wheel):
    subprocess.run([sys.executable, "-m", "dbaccessor.authority", "found", folder / "secret"], check=True)
    return Image(folder / "image", wheel)


def play(folder, start, probe, shop_environment, afterwards=None):
    """`start(network, number)` makes a pod and yields it. It goes on once `probe` has succeeded there.

    `afterwards(network, pods, replace)` gets the healthy cluster, and must keep its orders.
    """
    network, pods, orders, numbers = Network(folder), {}, [], itertools.count()

    def ask(number, method, path):
        line = network.inside(sys.executable, "-c", ASK, f"http://{pods[number].address}:8000{path}", method)
        return subprocess.run(line, capture_output=True, text=True, timeout=100, env={}).stdout

    def replace(*which):
        starts = {number: start(network, number) for number in which}
        pods.update({number: next(steps) for number, steps in starts.items()})
        for number, steps in starts.items():
            until("the probe", lambda number=number: succeeds(pods[number].line(probe, {})))
            next(steps, None)
        until("the shops", lambda: all(ask(number, "GET", "/docs") for number in which))

    def order():
        for number in pods:
            orders.append(str(next(numbers)))
            until("an order", lambda number=number: ask(number, "PUT", f"/orders/{orders[-1]}"))

    try:
        replace(0, 1, 2)
        subprocess.run(pods[0].line(["alembic", "upgrade", "head"], shop_environment), check=True)
        for number, how in ((2, signal.SIGTERM), (1, signal.SIGKILL), (0, signal.SIGTERM)):
            order()
            statuses = pods.pop(number).stop(how)
            assert how == signal.SIGKILL or not any(statuses)
            order()
            replace(number)
        for number in range(3):
            pods.pop(number).stop(signal.SIGKILL)
        replace(0, 1, 2)

        until("three voters", lambda: succeeds(pods[0].line(["dbaccessor", "status"], {})))
        if afterwards:
            afterwards(network, pods, replace)

        assert sorted(json.loads(ask(1, "GET", "/orders"))) == sorted(orders)
    finally:
        for pod in pods.values():
            pod.stop(signal.SIGKILL)
        network.close()


def test_buildah_builds_the_dockerfile(folder, wheel, program):
    """No registry is asked: this machine's /usr and a virtual environment with our Python replace the base image."""
    context = shutil.copytree(EXAMPLE, folder / "context")
    shutil.copy(wheel, context)
    packages = [wheel, "alembic", "fastapi", "sqlalchemy[asyncio]", "uvicorn"]
    subprocess.run([sys.executable, "-m", "pip", "download", "-q", "-d", folder / "wheels", *packages], check=True)
    (base := folder / "base").mkdir()
    for name in ("bin", "lib", "lib64"):
        (base / name).symlink_to(f"usr/{name}")
    (folder / "Base").write_text(
        f"FROM scratch\nCOPY base /\nRUN {os.path.realpath(sys.executable)} -m venv /venv\n"
        "ENV PATH=/venv/bin:/usr/bin PIP_NO_INDEX=1 PIP_FIND_LINKS=/wheels\n"
    )
    tool = [program("buildah"), f"--root={folder}/images", f"--runroot={folder}/run", "--storage-driver=vfs"]
    machine = ["--isolation=chroot", "--volume=/usr:/usr:ro", f"--volume={folder}/wheels:/wheels:ro"]
    if not sys.base_prefix.startswith("/usr"):
        machine.append(f"--volume={sys.base_prefix}:{sys.base_prefix}:ro")

    with contextlib.closing(Namespaces()) as alone:

        def buildah(*words):
            return subprocess.check_output(alone.inside(*tool, *words), text=True).strip()

        buildah("build", *machine, "--pull-never", "--tag=base", f"--file={folder}/Base", folder)
        buildah("build", *machine, "--pull-never", "--tag=shop", "--from=base", context)
        container = buildah("from", "--pull-never", "shop")
        script = "PATH=/venv/bin:/usr/bin; dbaccessor serve --address 127.0.0.1 --members 127.0.0.1 & member=$!; "
        script += "timeout 200 sh -c 'until dbaccessor ready; do sleep 0.2; done' >&2; "
        script += "id -u; dbaccessor sql $DBACCESSOR_DIRECTORY 'SELECT 6 * 7 AS answer'; kill $member; wait $member"

        assert buildah("run", *machine, container, "/bin/sh", "-ec", script).split() == ["10001", "answer", "42"]


def test_the_compose_file_runs_and_loses_no_order(folder, image, program):
    line = [program("docker-compose"), "--file", EXAMPLE / "compose.yaml", "config", "--format", "json"]
    services = json.loads(subprocess.check_output(line, env={"SHOP_AUTHORITY": "set"}))["services"]
    (secret,) = services["shop-0"]["secrets"]
    file = (folder / "secret/authority.json").rename(folder / "secret" / secret["source"])
    owned(file, int(secret["uid"]), 0, int(secret["mode"], 8))

    def start(network, number):
        name, service = list(services.items())[number]
        (volume,) = service["volumes"]
        (data := folder / volume["source"]).mkdir(exist_ok=True)
        mounts = {volume["target"]: owned(data, image.uid, image.gid, 0o755)}
        pod = Pod(network, image, name, {**mounts, "/run/secrets": owned(folder / "secret", 0, 0, 0o755)})
        pod.start(service["command"], service["environment"])
        yield pod

    play(folder, start, services["shop-0"]["healthcheck"]["test"][1:], services["shop-0"]["environment"])


def accepted_by_kubernetes(folder, program):
    """Return the objects as a real API server stores them. It refuses unknown fields."""
    with control_plane.running(folder, program) as kubernetes:
        return kubernetes.apply(EXAMPLE / "statefulset.yaml", EXAMPLE / "cronjob.yaml")


def variables(container, pod_name):
    found = {}
    for each in container["env"]:
        assert "value" in each or each["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name"
        found[each["name"]] = re.sub(r"\$\((\w+)\)", lambda name: found[name[1]], each.get("value", pod_name))
    return found


def run_job(folder, network, image, cron_job, command=None):
    """Run the CronJob's pod, in a network namespace of its own. Each volume is the folder with its claim's name."""
    template = cron_job["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    (container,) = template["containers"]
    sources = {each["name"]: folder / each["persistentVolumeClaim"]["claimName"] for each in template["volumes"]}
    for source in sources.values():
        source.mkdir(exist_ok=True)
        owned(source, 0, template["securityContext"]["fsGroup"], 0o2775)
    pod = Pod(network, image, "job", {each["mountPath"]: sources[each["name"]] for each in container["volumeMounts"]})
    try:
        subprocess.run(pod.line(command or container["command"], {}), check=True, timeout=200)
    finally:
        pod.stop()


def test_the_stateful_set_with_its_probes_and_its_cron_job(folder, image, program):
    objects = accepted_by_kubernetes(folder, program)
    name, spec = objects["StatefulSet"]["metadata"]["name"], objects["StatefulSet"]["spec"]
    template = spec["template"]["spec"]
    (member,), (shop,), (secret,) = template["initContainers"], template["containers"], template["volumes"]
    assert spec["serviceName"] == objects["Service"]["metadata"]["name"]
    group = template["securityContext"]["fsGroup"]
    owned(folder / "secret/authority.json", 0, group, secret["secret"]["defaultMode"])

    def start(network, number):
        own = f"{name}-{number}"
        (data := folder / f"data-{own}").mkdir(exist_ok=True)
        sources = {"data": owned(data, 0, group, 0o2775), secret["name"]: owned(folder / "secret", 0, group, 0o755)}
        mounts = {each["mountPath"]: sources[each["name"]] for each in member["volumeMounts"]}
        pod = Pod(network, image, f"{own}.{spec['serviceName']}", mounts)
        pod.start(member["command"], variables(member, own))
        yield pod
        pod.start(shop.get("command"), variables(shop, own))

    def back_up_and_restore(network, pods, replace):
        liveness = member["livenessProbe"]["httpGet"]

        def get(path):
            url = f"http://{pods[0].address}:{liveness['port']}{path}"
            return subprocess.check_output(network.inside(sys.executable, "-c", ASK, url, "GET"), text=True, env={})

        run_job(folder, network, image, objects["CronJob"])
        (backup,) = (folder / objects["PersistentVolumeClaim"]["metadata"]["name"]).iterdir()
        assert "ha_controller_backup_last_timestamp_seconds" in get("/metrics")
        assert b"manifest.json" in subprocess.check_output(pods[0].line(["dbaccessor", "backup", "-"], {}))

        for number in (1, 2):
            pods.pop(number).stop(signal.SIGKILL)
        until("an unready pod", lambda: not succeeds(pods[0].line(member["readinessProbe"]["exec"]["command"], {})))
        assert get(liveness["path"]).strip() == "alive"

        pods.pop(0).stop(signal.SIGKILL)
        shutil.rmtree(folder / f"data-{name}-0")
        page = (EXAMPLE.parents[1] / "how-to" / "containers.md").read_text()
        restore = re.search("`(dbaccessor restore .*?)`", page)[1].replace("FILE", backup.name)
        run_job(folder, network, image, objects["CronJob"], restore.split())
        replace(0)
        run_job(folder, network, image, objects["CronJob"])  # This time, the volume is certainly the leader's.
        replace(1, 2)

    play(folder, start, member["startupProbe"]["exec"]["command"], variables(shop, f"{name}-0"), back_up_and_restore)
