"""Updates the example's StatefulSet with the real Kubernetes controller. The test itself reports pod readiness."""

import json
import os
import shlex
import signal
import subprocess
import time

import pytest

from system import control_plane, typed_commands
from system.pods import EXAMPLE

PODS = ("shop-0", "shop-1", "shop-2")


@pytest.fixture
def kubernetes(tmp_path, program):
    with control_plane.running(tmp_path, program) as running:
        running.apply(EXAMPLE / "statefulset.yaml")
        yield running


def until(what, fact):
    deadline = time.monotonic() + 100
    while not fact():
        assert time.monotonic() < deadline, f"not in time: {what}"
        time.sleep(0.2)


def images(kubernetes):
    pods = json.loads(kubernetes.kubectl("get", "pods", "--output=json"))["items"]
    return {pod["metadata"]["name"]: pod["spec"]["containers"][0]["image"] for pod in pods}


def updated(kubernetes):
    return {pod for pod, image in images(kubernetes).items() if image == "shop:2"}


def report_ready(kubernetes, pod):
    status = {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}
    kubernetes.kubectl("patch", "pod", pod, "--subresource=status", "--patch", json.dumps(status))


def manuals_loop(kubernetes):
    """Return the loop as a script that prints each pause. No container runs, so `kubectl exec` always succeeds."""
    kubectl = shlex.join(kubernetes.kubectl_line)
    return f"""
        kubectl() {{
            case $1 in
                exec) ;;
                wait) {kubectl} "$@" --timeout=1s >&2 ;;
                *) {kubectl} "$@" >&2 ;;
            esac
        }}
        sleep() {{ echo pause; }}
        {typed_commands.block("containers", "Run on Kubernetes")}
    """


def test_an_update_stops_no_pod_while_another_is_down(kubernetes):
    until("three pods", lambda: set(images(kubernetes)) == set(PODS))
    report_ready(kubernetes, "shop-1")
    report_ready(kubernetes, "shop-2")

    kubernetes.kubectl("set", "image", "statefulset/shop", "shop=shop:2")
    kubernetes.kubectl("wait", "statefulset/shop", "--for=jsonpath={.status.observedGeneration}=2")
    assert images(kubernetes) == dict.fromkeys(PODS, "shop")

    line = kubernetes.namespaces.inside("bash", "-c", manuals_loop(kubernetes))
    with subprocess.Popen(line, stdout=subprocess.PIPE, text=True, start_new_session=True) as loop:
        try:
            replaced = set()
            for down, following in (("shop-0", "shop-2"), ("shop-2", "shop-1"), ("shop-1", "shop-0")):
                assert loop.stdout.readline() == "pause\n"
                assert updated(kubernetes) == replaced
                report_ready(kubernetes, down)
                replaced.add(following)
                until(f"a new {following}", lambda: updated(kubernetes) == replaced)
            assert loop.wait(timeout=100) == 0
        finally:
            if loop.poll() is None:
                os.killpg(loop.pid, signal.SIGKILL)
