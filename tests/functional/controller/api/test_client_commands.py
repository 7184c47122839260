"""hactl from another machine: register, log in and out, show the status, and find the controllers again."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from clusters import hactl
from clusters.api_cluster import PORT, form
from clusters.loopback import Cluster
from message_facts import has_facts
from system import preloaded


class Person:
    """A remote user, who has a client store but no controller state directory."""

    def __init__(self, data: Path) -> None:
        self.data = data

    def run(self, *words: str, types: str = "", timeout_seconds: float = 0) -> subprocess.CompletedProcess[str]:
        """Run hactl with `types` on its stdin. `timeout_seconds` overrides its default timeout for the controllers."""
        environment = preloaded.environment(HA_CONTROLLER_DATA=str(self.data))
        constants = {"controller.hactl.verbs.client.PACE.total": timeout_seconds} if timeout_seconds else {}
        told = ["hactl", json.dumps({"constants": constants, "packages": []})]
        return preloaded.Run("programs.hurried", [*told, *words], environment, types).end(60)

    def says(self, *words: str, types: str = "") -> str:
        done = self.run(*words, types=types)
        assert done.returncode == 0, done
        return done.stdout

    def fails(self, code: int, *words: str, types: str = "", timeout_seconds: float = 0) -> str:
        done = self.run(*words, types=types, timeout_seconds=timeout_seconds)
        assert done.returncode == code, done
        assert "Traceback" not in done.stderr
        return done.stderr

    def known(self, name: str) -> dict[str, Any]:
        found: dict[str, Any] = yaml.safe_load((self.data / "controllers.yaml").read_text())["controllers"][name]
        return found


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path / "cluster", 87, tls=True) as made:
        made.constants["controller.api.passwords._LOG2_N"] = 6  # Nobody guesses here.
        yield made


def registration(cluster: Cluster, n: int, *words: str) -> subprocess.CompletedProcess[str]:
    """`hactl registration` on a controller's machine."""
    return hactl.run(cluster.state_dir(n), "registration", *words)


@pytest.mark.long
def test_hactl_registers_logs_in_and_out_and_fails_over(cluster: Cluster, tmp_path: Path):
    form(cluster, 3)
    made = registration(cluster, 0)
    assert made.returncode == 0, made
    assert made.stdout.startswith("hac1_")
    assert "24 hours" in made.stderr
    person = Person(tmp_path / "person")

    assert "hactl register" in person.run("controllers").stderr
    assert has_facts(person.fails(2, "register", made.stdout), "no new password", "admin", "stdin")
    assert "incomplete: copy all of it" in person.fails(1, "register", made.stdout.strip()[:-8], types="pw\n")
    out = person.says("register", "--name", "prod", types=f"{made.stdout.strip()}\nfirst\n")
    assert "logged in to prod" in out
    assert "not valid" in person.fails(1, "register", made.stdout, "--name", "prod", types="other\n")

    listed = person.says("controllers").splitlines()
    assert listed[0].split() == ["CONTROLLER", "USER", "LAST", "GOOD", "ADDRESS", "ADDRESSES"]
    assert listed[1].split()[0:2] == ["prod*", "admin"]
    first = person.known("prod")["api-endpoints"][0]
    shown = json.loads(person.says("show-controller", "--format", "json"))
    assert shown["connected-to"] == first
    assert shown["access"] == "superuser"
    assert len(shown["servers"]) == 3
    assert "first" not in json.dumps(shown)
    assert f"connected-to: {first}" in person.says("show-controller", "prod")

    assert "3 voters" in person.says("status", "--controller", "prod")
    told = json.loads(person.says("--state-dir", str(tmp_path / "none"), "status", "--format", "json"))
    assert told["cluster"]["health"] == "healthy"

    lost = next(n for n in range(3) if f"{cluster.address(n)}:{PORT}" == first)
    cluster.kill(lost)
    shown = json.loads(person.says("show-controller", "--format", "json"))
    assert shown["connected-to"] != first
    assert person.known("prod")["api-endpoints"][0] == shown["connected-to"]

    assert "logged out" in person.says("logout")
    assert "hactl login" in person.fails(1, "show-controller")
    assert json.loads(person.says("show-controller", "--no-ask", "--format", "json"))["user"] == ""
    assert "as admin: " in person.fails(1, "login", types="wrong\n")
    assert "hactl login" in person.fails(1, "show-controller")
    assert "as nobody: " in person.fails(1, "login", "--user", "nobody", types="first\n")
    assert person.says("login", "prod", types="first\n") == "admin is logged in to prod\n"
    person.says("show-controller")

    cluster.kill(*(n for n in range(3) if n != lost))
    said = person.fails(5, "show-controller", timeout_seconds=2.0)
    for n in range(3):
        assert f"{cluster.address(n)}:{PORT}: connection refused" in said


def test_registration_string_is_immediately_hidden_from_the_process_arguments():
    words = [sys.executable, "-m", "controller.cli", "register", "hac1_secret"]
    pipes = {"stdin": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(words, env=preloaded.environment(), text=True, **pipes) as process:
        arguments = Path(f"/proc/{process.pid}/cmdline")
        deadline = time.monotonic() + 10
        while b"register\0xxxxxxxxxxx\0" not in arguments.read_bytes():
            assert time.monotonic() < deadline, arguments.read_bytes()
            time.sleep(0.01)
        _, said = process.communicate("pw\n", 30)
    assert "the registration string is incomplete" in said, "hactl must still get the argument"


def test_client_command_errors_name_the_remedy(cluster: Cluster, tmp_path: Path):
    form(cluster, 1)
    person = Person(tmp_path / "person")

    assert "existing users: admin" in registration(cluster, 0, "nobody").stderr
    assert "then `hactl register` here" in person.fails(1, "show-controller")
    assert "you have not registered" in person.fails(1, "switch", "prod")
    assert "must begin with hac1_" in person.fails(1, "register", "hello", types="pw\n")
    person.says("register", registration(cluster, 0).stdout, "--name", "one", types="pw\n")
    again = registration(cluster, 0).stdout
    assert "already stored as one" in person.fails(1, "register", again, "--name", "two", types="pw\n")
    assert "not a valid name" in person.fails(1, "register", again, "--name", "../two", types="pw\n")
    assert person.says("switch", "one") == "one\n"
    # None of these has used the string up.
    assert "logged in to one" in person.says("register", again, "--name", "one", types="pw\n")


def test_operator_adds_a_user_and_controls_login_access(cluster: Cluster, tmp_path: Path):
    form(cluster, 1)
    here, ann = cluster.state_dir(0), Person(tmp_path / "ann")

    added = hactl.run(here, "add-user", "ann")
    assert "once, to set the password for ann" in added.stderr
    ann.says("register", "--name", "prod", types=f"{added.stdout}pw\n")
    assert "user ann already exists" in hactl.run(here, "add-user", "ann").stderr
    users = [(user["name"], user["access"], user["state"]) for user in hactl.ask(here, "users")["users"]]
    assert users == [("admin", "superuser", "not registered"), ("ann", "login", "registered")]

    assert hactl.run(here, "disable-user", "ann").stdout == "user ann: disabled\n"
    assert "invalid entity name or password" in ann.fails(1, "show-controller")
    assert hactl.run(here, "enable-user", "ann").returncode == 0
    assert "access: login" in ann.says("show-controller")
    assert hactl.run(here, "remove-user", "ann").stdout == "user ann: removed\n"
    assert has_facts(hactl.run(here, "remove-user", "ann").stderr, "no user ann", "admin")
