"""A real Kubernetes control plane in its own network namespace. It has no nodes, so it runs no pods."""

import contextlib
import json
import subprocess
import time
from pathlib import Path

from system.pods import Namespaces

_START_SECONDS = 200


class ControlPlane:
    def __init__(self, namespaces, kubectl):
        self.namespaces = namespaces
        self.kubectl_line = kubectl

    def kubectl(self, *words):
        return subprocess.check_output(self.namespaces.inside(*self.kubectl_line, *words), text=True, timeout=100)

    def apply(self, *files):
        """Return the stored objects by their kind."""
        names = [f"--filename={file}" for file in files]
        stored = self.kubectl("apply", "--validate=strict", "--warnings-as-errors", "--output=json", *names)
        return {each["kind"]: each for each in json.loads(stored)["items"]}

    def wait_until_it_answers(self):
        deadline = time.monotonic() + _START_SECONDS
        line = self.namespaces.inside(*self.kubectl_line, "get", "namespace", "default")
        while (done := subprocess.run(line, capture_output=True, timeout=100)).returncode:
            assert time.monotonic() < deadline, f"the API server does not answer: {done.stderr}"
            time.sleep(0.2)


@contextlib.contextmanager
def running(folder: Path, program):
    """Run etcd, the API server and the StatefulSet controller. `program` locates a program by name."""
    subprocess.run(["openssl", "genrsa", "-out", folder / "accounts.key"], check=True, capture_output=True)
    (folder / "tokens").write_text("test,test,1,system:masters\n")
    config = _write_client_config(folder)
    api_server = [
        program("kube-apiserver"),
        "--etcd-servers=http://127.0.0.1:2379",
        "--advertise-address=10.85.1.1",
        f"--cert-dir={folder}/tls",
        f"--token-auth-file={folder}/tokens",
        "--service-account-issuer=test",
        f"--service-account-key-file={folder}/accounts.key",
        f"--service-account-signing-key-file={folder}/accounts.key",
    ]
    controllers = [
        program("kube-controller-manager"),
        f"--kubeconfig={config}",
        "--controllers=statefulset,serviceaccount",
        "--leader-elect=false",
        "--secure-port=0",
    ]
    kubectl = [program("kubectl"), f"--kubeconfig={config}", f"--cache-dir={folder}/cache"]

    with contextlib.ExitStack() as stack:
        namespaces = stack.enter_context(contextlib.closing(Namespaces()))

        def start(*line):
            process = stack.enter_context(subprocess.Popen(namespaces.inside(*line), stderr=subprocess.DEVNULL))
            stack.callback(process.kill)

        start(program("etcd"), f"--data-dir={folder}/etcd")
        start(*api_server)
        control_plane = ControlPlane(namespaces, kubectl)
        control_plane.wait_until_it_answers()
        start(*controllers)
        yield control_plane


def _write_client_config(folder):
    cluster = {
        "server": "https://127.0.0.1:6443",
        "certificate-authority": f"{folder}/tls/apiserver.crt",
        "tls-server-name": "kubernetes",
    }
    config = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": "test"}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (folder / "kubeconfig").write_text(json.dumps(config))
    return folder / "kubeconfig"
