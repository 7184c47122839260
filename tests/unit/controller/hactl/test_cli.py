"""controller.cli: hactl against a real Unix socket that responds like controllerd."""

from __future__ import annotations

import contextlib
import http.server
import json
import re
import socketserver
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from typer.main import get_command
from typer.testing import CliRunner

from controller.domain.machines import lifecycle
from controller.hactl.app import VERBS, app
from controller.hactl.verbs import client, machines
from controller.unit import unix_http
from system import preloaded

STATUS: dict[str, Any] = {
    "schema": 1,
    "controller-id": "0",
    "version": "0.1.0",
    "dqlite-version": "1.18.7",
    "dqlite-proven": True,
    "state": "serving",
    "reason": "",
    "since": "2026-11-22T10:00:00Z",
    "cluster": {
        "uuid": "8d0e",
        "epoch": {"number": 1, "tag": "9f"},
        "leader": "0",
        "health": "healthy",
        "ha": False,
        "may-lose": 0,
        "members": [{"controller-id": "0", "role": "voter", "leader": True, "answers": True, "here": True}],
    },
    "from-the-future": {"kept": True},
}


@pytest.fixture
def state_dir() -> Iterator[Path]:
    # Not tmp_path: a unix socket's path must fit in 108 bytes, and pytest's folders may not.
    with tempfile.TemporaryDirectory(prefix="hactl-") as folder:
        yield Path(folder)


@contextlib.contextmanager
def controllerd(state_dir: Path, body: bytes, code: int = 200) -> Iterator[list[str]]:
    """Respond to every GET on control.socket with `body`. Yield the list of requested targets."""
    asked: list[str] = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            asked.append(self.path)
            self.send_response(code)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def address_string(self) -> str:
            return "unix"

        def log_message(self, format: str, *args: object) -> None:
            pass

    with socketserver.ThreadingUnixStreamServer(str(state_dir / "control.socket"), Handler) as server:
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05}).start()
        try:
            yield asked
        finally:
            server.shutdown()


def hactl(*words: str | Path) -> subprocess.CompletedProcess[str]:
    return preloaded.Run("controller.cli", [*map(str, words)], preloaded.environment(COLUMNS="40")).end(30)


def status_document(**changes: Any) -> bytes:
    return json.dumps(STATUS | changes).encode()


def with_health(health: str) -> bytes:
    return status_document(cluster=STATUS["cluster"] | {"health": health})


def test_status_asks_control_socket_once_and_prints_whole_lines(state_dir: Path):
    with controllerd(state_dir, status_document()) as asked:
        done = hactl("--state-dir", state_dir, "status")

    assert (done.returncode, done.stderr) == (0, "")
    assert asked == ["/status"]
    assert done.stdout.startswith("cluster healthy, not HA: may lose 0 of 1 voter (losing one stops writes)\n")
    assert "\x1b" not in done.stdout


def test_directory_and_database_arguments_match_the_dbaccessor_command(state_dir: Path):
    with controllerd(state_dir, status_document()) as asked:
        status = hactl("status", state_dir, "-v")
        sql = hactl("sql", state_dir, "--database", "shop", ".cluster")

    assert (status.returncode, sql.returncode, asked) == (0, 0, ["/status", "/status"])


def test_status_json_is_passed_through_with_unknown_keys(state_dir: Path):
    with controllerd(state_dir, status_document()):
        done = hactl("--state-dir", state_dir, "status", "--format", "json")

    assert json.loads(done.stdout) == STATUS


@pytest.mark.parametrize(("health", "code"), [("degraded", 3), ("no-quorum", 4)])
def test_status_exit_code_follows_health_in_text_and_json(state_dir: Path, health: str, code: int):
    with controllerd(state_dir, with_health(health)):
        assert hactl("--state-dir", state_dir, "status").returncode == code
        assert hactl("--state-dir", state_dir, "status", "--format", "json").returncode == code


def test_no_daemon_is_exit_5_and_names_the_socket(state_dir: Path):
    done = hactl("--state-dir", state_dir, "status")

    assert done.returncode == 5
    assert str(state_dir / "control.socket") in done.stderr
    assert done.stdout == ""


@pytest.mark.parametrize("left", [(), ("controllerd.lock",), ("controller.conf",), ("controllerd.lock", "agent.conf")])
def test_status_uses_the_api_only_without_a_local_controller(
    state_dir: Path, monkeypatch: pytest.MonkeyPatch, left: tuple[str, ...]
):
    """A registered user has a current controller, which `status` queries only if there is no local one."""
    asked: list[str] = []

    def ask(name: str) -> dict[str, Any]:
        asked.append(name or "the current one")
        return STATUS

    monkeypatch.setattr(client, "is_current", lambda: True)
    monkeypatch.setattr(client, "ask_status", ask)
    for name in left:
        (state_dir / name).touch()

    done = CliRunner().invoke(app, ["--state-dir", str(state_dir), "status"])

    assert (done.exit_code, asked) == ((5, []) if left else (0, ["the current one"]))


@pytest.mark.parametrize(("body", "code"), [(b"not json", 200), (b"no such request", 404)])
def test_invalid_status_response_is_exit_1(state_dir: Path, body: bytes, code: int):
    with controllerd(state_dir, body, code):
        done = hactl("--state-dir", state_dir, "status")

    assert done.returncode == 1
    assert done.stderr.startswith("hactl: controllerd ")


def test_usage_errors_are_exit_2(state_dir: Path):
    assert hactl("status", "--format", "xml").returncode == 2
    assert hactl("no-such-verb").returncode == 2


def test_help_has_one_whole_line_for_each_subcommand_and_fits_80_columns():
    shown = CliRunner().invoke(app, ["--help"], terminal_width=80).stdout.splitlines()

    for purpose, verbs in VERBS.items():
        start = shown.index(f"{purpose}:") + 1
        named = [line.split()[0] for line in shown[start : start + len(verbs)]]
        assert named == [verb.__name__.replace("_", "-") for verb in verbs]
    assert not [line for line in shown[1:] if len(line) > 80 or line.endswith("...")]


@pytest.mark.parametrize(("url", "warns"), [("http://10.77.0.1:1", True), ("https://10.77.0.1:1", False)])
def test_unencrypted_provider_is_set_with_a_warning(monkeypatch: pytest.MonkeyPatch, url: str, warns: bool):
    monkeypatch.setattr(machines.control_client, "post", lambda *_: {"settings": {"local-provider": url}})
    done = CliRunner().invoke(app, ["controller-config", f"local-provider={url}"])

    assert (done.exit_code, "are sent unencrypted" in done.stderr) == (0, warns)


def test_no_subcommand_needs_a_secret_in_its_arguments():
    """Every account on the machine can read arguments. `register STRING` is an old form, and masks the string."""
    verbs = get_command(app).commands  # type: ignore[attr-defined]
    words = re.compile("password|secret|registration string|private key", re.IGNORECASE)
    taking = {name for name, verb in verbs.items() for p in verb.params if words.search(f"{p.name} {p.help}")}

    assert taking == {"register"}
    assert not next(p for p in verbs["register"].params if p.name == "text").required


@pytest.mark.parametrize("verb", [verb for verbs in VERBS.values() for verb in verbs])
def test_help_of_each_subcommand_fits_80_columns(verb: Callable[..., None]):
    done = CliRunner().invoke(app, [verb.__name__.replace("_", "-"), "--help"], terminal_width=80)

    assert done.exit_code == 0
    assert [line for line in done.stdout.splitlines() if len(line) > 80] == []


def test_usage_says_hactl_when_run_as_a_module():
    shown = subprocess.run(
        [sys.executable, "-m", "controller.cli", "--help"], capture_output=True, text=True, check=True
    )

    assert shown.stdout.startswith("Usage: hactl ")


@pytest.mark.parametrize(("words", "offered"), [("hactl inst", "install-workers"), ("hactl status --wa", "--watch")])
def test_bash_completes_subcommands_and_options(words: str, offered: str):
    asked = {"_HACTL_COMPLETE": "complete_bash", "COMP_WORDS": words, "COMP_CWORD": str(words.count(" "))}

    done = preloaded.Run("controller.cli", [], preloaded.environment(**asked)).end(60)

    assert done.stdout.split() == [offered]


def test_watch_survives_a_restart_of_controllerd_and_stops_on_ctrl_c(monkeypatch: pytest.MonkeyPatch):
    body = json.dumps({"state": "starting"}).encode()
    answers = iter([(200, body), unix_http.ConnectionLost("it ended"), (200, body), KeyboardInterrupt()])

    def request(*_: object) -> tuple[int, bytes]:
        if isinstance(answer := next(answers), BaseException):
            raise answer
        return answer

    monkeypatch.setattr("controller.unit.unix_http.request", request)
    monkeypatch.setattr("controller.hactl.verbs.status._WATCH_SECONDS", 0)
    monkeypatch.setattr("controller.hactl.verbs.client.is_current", lambda: False)

    done = CliRunner().invoke(app, ["status", "--watch", "--format", "json"])

    assert [json.loads(line)["state"] for line in done.stdout.splitlines()] == ["starting"] * 2
    assert (done.exit_code, "it ended" in done.stderr) == (0, True)


@pytest.mark.parametrize(("attempts", "words"), [(1, "tried once,"), (2, "tried 2 times,")])
def test_machines_counts_the_attempts_in_plain_english(attempts: int, words: str):
    machine = msgspec.structs.replace(lifecycle.new("0b64", 7), attempts=attempts - 1)
    failed = lifecycle.failed(lifecycle.about_to_start(machine, "cloud"), "down", again=True)

    assert words in machines._reason(failed)
