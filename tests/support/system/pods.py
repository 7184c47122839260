"""Runs container commands without a container engine: in their own namespaces, as the image's user, as pid 1."""

import itertools
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path

EXAMPLE = Path(__file__).parents[3] / "docs" / "examples" / "shop"


class Image:
    """What the Dockerfile declares. A virtual environment has the packages that it installs."""

    def __init__(self, folder, wheel):
        self.folder, self.environment = folder, {"PATH": f"{folder}/venv/bin:/usr/bin:/bin"}
        (folder / "files").mkdir(parents=True)
        for word, rest in re.findall(r"^([A-Z]+) (.*)", (EXAMPLE / "Dockerfile").read_text(), re.MULTILINE):
            if word == "RUN":
                install = shlex.split(rest.removesuffix("\\").replace("/tmp/dbaccessor-*.whl", str(wheel)))
                subprocess.run([sys.executable, "-m", "venv", folder / "venv"], check=True)
                subprocess.run([*install, "--quiet"], env={**os.environ, **self.environment}, check=True)
            elif word == "COPY" and ".whl" not in rest:
                *sources, target = rest.split()
                subprocess.run(["cp", "-r", *sources, folder / "files" / target], cwd=EXAMPLE, check=True)
            elif word == "ENV":
                self.environment.update([rest.split("=", 1)])
            elif word == "USER":
                self.uid, self.gid = map(int, rest.split(":"))
            elif word == "WORKDIR":
                self.workdir = rest
            elif word == "CMD":
                self.command = json.loads(rest)


class Namespaces:
    """A network namespace and a mount namespace. They last until `close`, or until this process ends."""

    def __init__(self):
        line = ["unshare", "--net", "--mount", "sh", "-c", "ip link set lo up && echo && exec cat"]
        self._holder = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self._holder.stdout.readline()
        self.pid = self._holder.pid

    def inside(self, *words):
        return [shutil.which("nsenter"), f"--target={self.pid}", "--net", "--mount", *map(str, words)]

    def shell(self, script):
        subprocess.run(self.inside("sh", "-ec", script), check=True)

    def close(self):
        self._holder.communicate()


class Network(Namespaces):
    """An isolated bridge. A pod's name resolves only while the pod exists, and to a new address each time."""

    def __init__(self, folder):
        super().__init__()
        self.hosts, self.addresses, self.numbers = folder / "hosts", {}, itertools.count(2)
        self.publish()
        self.shell("ip link add hub type bridge; ip address add 10.85.0.1/24 dev hub; ip link set hub up")

    def publish(self):
        lines = "".join(f"{address} {name}\n" for name, address in {"localhost": "127.0.0.1", **self.addresses}.items())
        self.hosts.touch()
        # Write in place: the pods have mounted this file, and must never see it empty.
        with self.hosts.open("r+") as file:
            file.write(lines.ljust(1000))


class Pod(Namespaces):
    def __init__(self, network, image, name, mounts):
        """`mounts` maps each path in the pod to a directory on this machine."""
        super().__init__()
        self.network, self.image, self.name, self.containers = network, image, name, []
        self.address = f"10.85.0.{(number := next(network.numbers))}"
        network.shell(f"ip link add v{number} up master hub type veth peer name eth0 netns {self.pid}")
        self.shell(f"ip address add {self.address}/24 dev eth0; ip link set eth0 up")
        self.shell(
            f"mount --bind {network.hosts} /etc/hosts; for d in /run /srv /var/lib; do mount -t tmpfs t $d; done"
        )
        for path, source in {image.workdir: image.folder / "files", **mounts}.items():
            self.shell(f"mkdir -p {path}; mount --bind {source} {path}")
        network.addresses[name] = self.address
        network.publish()

    def line(self, command, environment):
        user = ("setpriv", f"--reuid={self.image.uid}", f"--regid={self.image.gid}", "--clear-groups")
        variables = (f"{name}={value}" for name, value in {**self.image.environment, **environment}.items())
        first = ("unshare", "--pid", "--kill-child", "--mount-proc", *user)
        return self.inside(*first, "env", "-i", "-C", self.image.workdir, *variables, *command)

    def start(self, command, environment):
        self.containers.append(subprocess.Popen(self.line(command or self.image.command, environment)))

    def stop(self, how=signal.SIGTERM):
        """Signal each container's pid 1, in reverse order. Return their exit statuses."""
        statuses = []
        while self.containers:
            container = self.containers.pop()
            if container.poll() is None:
                os.kill(int(Path(f"/proc/{container.pid}/task/{container.pid}/children").read_text()), how)
            statuses.append(container.wait(60))
        self.network.addresses.pop(self.name, None)
        self.network.publish()
        self.close()
        return statuses
