"""Runs the "Prepare LXD" commands from docs/how-to/lxd.md on a new LXD, and checks the resulting credential."""

import json
import sys
import tempfile
from pathlib import Path

import pytest

from localjuju.lxd import image
from system import own_lxd, typed_commands

pytestmark = pytest.mark.needs("root", "lxd", "mmdebstrap")

# Starts a container with the provider's own calls, and prints which user of the host its root is.
START = """
import asyncio, pathlib, sys
from controller.domain.providers.lxd.project import Project
from controller.domain.providers.lxd.rest import Rest
from controller.unit.lxd_settings import LxdSettings

async def start(project):
    await project.create("machine", await project.fingerprint("noble"), "", {})
    await project.boot(await project.find("machine"))
    await project.push("machine", "/root/pushed", b"content")
    assert await project.run("machine", "cat", "/root/pushed") == (0, "content")
    assert await project.run("machine", "test", "-e", "/sys/class/net/eth0") == (0, "")
    print((await project.run("machine", "cat", "/proc/self/uid_map"))[1].split()[1])
    await project.delete(await project.find("machine"))

credential = (pathlib.Path(name).read_text() for name in ("client.crt", "client.key", "server.crt"))
asyncio.run(start(Project(Rest(LxdSettings(sys.argv[1], "machines", "noble", *credential)))))
"""
URL = f"https://{own_lxd.ADDRESS}:8443"


@pytest.fixture(scope="module")
def lxd():
    """Only two places differ from the page: this LXD is no snap, and it cannot reach Ubuntu's images."""
    files = image.ensure()
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o711)
        with own_lxd.started(Path(folder)) as lxd:
            lxd.run("lxc", "image", "import", str(files / "meta.tar"), str(files / "root.squashfs"), "--alias", "24.04")
            for line in typed_commands.commands("lxd", "Prepare LXD"):
                line = line.replace("sudo cat /var/snap/lxd/common/lxd/", f"cat {lxd.home.lxd}/")
                lxd.run("bash", "-c", line.replace("ubuntu:24.04", "local:24.04"))
            yield lxd


def request(lxd, method, path, document):
    """Send a request with the recipe's credential, and return LXD's error."""
    credential = ("--cert", "client.crt", "--key", "client.key", "--insecure", "--noproxy", "*")
    done = lxd.run("curl", "--silent", *credential, "--request", method, "--data", json.dumps(document), URL + path)
    return json.loads(done.stdout)["error"]


def test_the_credential_starts_an_unprivileged_container(lxd):
    assert int(lxd.run(sys.executable, "-c", START, URL).stdout) > 0


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"config": {"security.privileged": "true"}}, "Privileged containers are forbidden"),
        ({"devices": {"host": {"type": "disk", "source": "/usr", "path": "/mnt"}}}, "not backed by a pool"),
    ],
)
def test_the_credential_gives_a_container_no_power_over_the_host(lxd, settings, reason):
    container = {"name": "refused", "source": {"type": "none"}, **settings}

    assert reason in request(lxd, "POST", "/1.0/instances?project=machines", container)


def test_the_credential_changes_neither_the_restriction_nor_another_projects_profile(lxd):
    unrestricted = {"config": {"restricted": "false"}}
    limited = {"config": {"limits.cpu": "1"}}

    assert request(lxd, "PATCH", "/1.0/projects/machines", unrestricted)
    assert request(lxd, "PATCH", "/1.0/profiles/default?project=default", limited)
    assert not request(lxd, "PATCH", "/1.0/profiles/default?project=machines", limited)

    assert lxd.run("lxc", "project", "get", "machines", "restricted").stdout.strip() == "true"
    assert lxd.run("lxc", "profile", "get", "default", "limits.cpu").stdout.strip() == ""
