"""hactl without a reachable controllerd: each subcommand gives the reason, the remedy and the documented exit code."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from typer.testing import CliRunner, Result

from controller.api import registration
from controller.api.client.entries import Account, Entry
from controller.api.client.store import Store
from controller.api.dial import Pace
from controller.api.registration import Registration
from controller.hactl.app import app
from controller.hactl.verbs import client
from message_facts import has_facts
from samples.certificate_authority import TestAuthority

ON_A_CONTROLLER = [
    "engine",
    "leases",
    "models",
    "add-model staging",
    "destroy-model --yes staging",
    "spaces",
    "add-space s 10.0.0.0/8",
    "remove-space s",
    "machines",
    "add-machine",
    "enrol-machine 3",
    "remove-machine 3",
    "retry-provisioning 3",
    "controller-config",
    "controller-config key=value",
    "sql .tables",
    "sql --write --yes DELETE",
    "users",
    "add-user ann",
    "registration",
    "disable-user ann",
    "enable-user ann",
    "remove-user ann",
    "history",
    "switchover",
    "switchover 1",
    "workers",
    "install-workers a.whl",
    "remove-workers a",
]
REGISTERED = ["login", "logout", "switch prod", "show-controller", "show-controller --no-ask"]
REGISTER = "run `hactl registration` as root on a controller machine, then `hactl register` here"


@pytest.fixture
def place(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    # Not tmp_path: another user must get there.
    with tempfile.TemporaryDirectory(prefix="hactl-") as folder:
        Path(folder).chmod(0o755)
        monkeypatch.setenv("HA_CONTROLLER_DATA", f"{folder}/data")
        yield Path(folder)


def hactl(state_dir: Path, words: str) -> Result:
    done = CliRunner().invoke(app, ["--state-dir", str(state_dir), *words.split()], input="pw\n")
    assert done.exception is None or isinstance(done.exception, SystemExit), done.exception
    return done


@pytest.mark.parametrize("words", [*ON_A_CONTROLLER, "status"])
def test_subcommand_on_a_machine_without_a_controller_explains_where_to_run_it(place: Path, words: str):
    done = hactl(place / "none", words)

    assert done.exit_code == 5
    assert "there is no controller on this machine" in done.stderr
    assert has_facts(done.stderr, "as root", "controller machine")
    assert (REGISTER in done.stderr) == (words == "status")


@pytest.mark.parametrize("words", ["status", "status --watch"])
@pytest.mark.parametrize("content", [b"controllers: [", b"controllers: 7", b"\xff\xfe\0"])
def test_status_without_a_local_controller_reports_an_invalid_client_store(place: Path, words: str, content: bytes):
    (place / "data").mkdir()
    (place / "data" / "controllers.yaml").write_bytes(content)

    done = hactl(place / "none", words)

    assert (done.exit_code, f"{place}/data/controllers.yaml" in done.stderr) == (1, True), done.stderr


@pytest.mark.parametrize("words", [*ON_A_CONTROLLER, "status"])
def test_subcommand_names_the_service_if_controllerd_is_stopped(place: Path, words: str):
    (place / "controller.conf").touch()

    done = hactl(place, words)

    assert done.exit_code == 5
    assert "check the service with systemctl status ha-controller" in done.stderr


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become another user")
@pytest.mark.parametrize("words", [*ON_A_CONTROLLER, "status", "recover", "recover --apply", "restore /dev/null"])
def test_subcommand_without_root_on_a_controller_suggests_sudo(place: Path, words: str):
    (place / "unit").mkdir(mode=0o700)
    os.seteuid(65534)
    try:
        done = hactl(place / "unit", words)
    finally:
        os.seteuid(0)

    assert done.exit_code == 1
    assert "run this command with sudo" in done.stderr
    assert (REGISTER in done.stderr) == (words == "status")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become another user")
def test_registered_user_without_root_on_a_controller_uses_the_api(place: Path, monkeypatch: pytest.MonkeyPatch):
    (place / "unit").mkdir(mode=0o700)
    monkeypatch.setattr(client, "is_current", lambda: True)
    monkeypatch.setattr(client, "ask_status", lambda *_: {"state": "waiting", "reason": "asked over the API"})
    os.seteuid(65534)
    try:
        done = hactl(place / "unit", "status")
    finally:
        os.seteuid(0)

    assert (done.exit_code, "asked over the API" in done.stdout) == (3, True), done.output


@pytest.mark.parametrize("words", REGISTERED)
def test_unregistered_user_gets_the_register_command(place: Path, words: str):
    done = hactl(place / "none", words)

    assert (done.exit_code, REGISTER in done.stderr) == (1, True), done.stderr


@pytest.mark.parametrize("words", ["status", "login", "show-controller"])
def test_unreachable_registered_controller_is_exit_5(place: Path, monkeypatch: pytest.MonkeyPatch, words: str):
    monkeypatch.setattr(client, "PACE", Pace(interval=0.1, attempt=0.5, total=0.5))
    entry = Entry("uuid", ("127.0.0.1:1",), TestAuthority().current.certificate)
    Store(place / "data").add("prod", entry, Account("admin", "pw"))

    done = hactl(place / "none", words)

    assert done.exit_code == 5
    assert has_facts(done.stderr, "log in", "prod", "127.0.0.1:1", "connection refused")


def test_invalid_registration_string_is_refused_before_the_password_prompt(place: Path):
    done = CliRunner().invoke(app, ["register", "hello"], input="")

    assert (done.exit_code, "hac1_" in done.stderr) == (1, True)


@pytest.mark.parametrize(("password", "warns"), [("seven 7", True), ("eight  8", False)])
def test_short_new_password_is_accepted_with_a_warning(
    place: Path, monkeypatch: pytest.MonkeyPatch, password: str, warns: bool
):
    monkeypatch.setattr(client, "PACE", Pace(interval=0.1, attempt=0.5, total=0.5))
    opened = Registration(
        user="ann",
        secret="s",
        controller_name="prod",
        controller_uuid="uuid",
        ca_cert=TestAuthority().current.certificate,
        addresses=("127.0.0.1:1",),
    )

    done = CliRunner().invoke(app, ["register"], input=f"{registration.render(opened)}\n{password}\n")

    assert ("easy to guess" in done.stderr) is warns
    assert "127.0.0.1:1: connection refused" in done.stderr


@pytest.mark.parametrize("words", [*ON_A_CONTROLLER, "status"])
def test_subcommand_on_a_blocked_unit_points_to_juju_status(place: Path, monkeypatch: pytest.MonkeyPatch, words: str):
    monkeypatch.setenv("HA_CONTROLLER_STATE_DIR", str(place))
    monkeypatch.setenv("HA_CONTROLLER_UNIT", "controller/1")

    done = hactl(place, words)

    assert done.exit_code == 5
    assert "`juju status controller/1` shows what the unit needs" in done.stderr
    assert REGISTER not in done.stderr
