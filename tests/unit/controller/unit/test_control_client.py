"""How hactl retries and reports a change when controllerd's response is lost."""

from __future__ import annotations

import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from typer.testing import CliRunner, Result

from controller.controllerd.control import routes
from controller.hactl.app import app
from controller.hactl.verbs import sql
from controller.unit import control_client, unix_http
from dbaccessor import errors
from fakes.raw_socket import TORN, Request, answer, raw_socket
from message_facts import has_facts

DOUBT = "outcome unknown, check before you retry"
NOT_READY = answer({"error": "NotReady", "reason": "no leader"}, 503)
REMEDY = "the cluster has no quorum: revive controller 1"
NO_QUORUM = answer({"error": "NoQuorum", "reason": REMEDY}, 503)
INDEFINITE = answer({"error": "Indefinite", "reason": "the connection ended"}, 409)
ADDED = answer({"machines": []})
STAGING = {"uuid": "u-1", "name": "staging", "owner": "", "life": "alive", "created": ""}
NO_MODEL = answer({"error": "Refused", "reason": "there is no model u-1"}, 400)


@pytest.fixture
def state_dir() -> Iterator[Path]:
    # Not tmp_path: a unix socket's path must fit in 108 bytes, and pytest's folders may not.
    with tempfile.TemporaryDirectory(prefix="hactl-") as folder:
        yield Path(folder)


@pytest.fixture(autouse=True)
def _asks_again_soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(control_client, "_RETRY_INTERVAL_SECONDS", 0.01)


def hactl(state_dir: Path, *words: str) -> Result:
    return CliRunner().invoke(app, ["--state-dir", str(state_dir), *words])


@pytest.mark.parametrize("first", [TORN, INDEFINITE])
@pytest.mark.parametrize("between", [(), (NOT_READY,), (TORN, NOT_READY, INDEFINITE)])
def test_indefinite_request_is_retried_unchanged(state_dir: Path, first: bytes, between: tuple[bytes, ...]):
    answers = iter((first, *between, ADDED))

    with raw_socket(state_dir / unix_http.CONTROL, lambda _: next(answers)) as asked:
        done = hactl(state_dir, "add-machine", "-n", "3")

    assert (done.exit_code, done.stderr) == (0, "")
    assert len(asked) == 2 + len(between)
    assert all(a == asked[0] for a in asked)
    assert len(asked[0].body["uuids"]) == 3


def test_request_is_retried_after_controllerd_restarts(state_dir: Path):
    path = state_dir / unix_http.CONTROL
    found: list[Result] = []
    with raw_socket(path, lambda _: TORN) as killed:
        thread = threading.Thread(target=lambda: found.append(hactl(state_dir, "add-model", "staging")))
        thread.start()
        while not killed:
            thread.join(0.01)
    with raw_socket(path, lambda a: answer({"life": "alive", "owner": "", "created": "", **a.body})) as back:
        thread.join()

    assert found[0].exit_code == 0, found[0].output
    assert back[0] == killed[0]


@pytest.mark.parametrize(
    "words", [("add-machine",), ("add-space", "s", "10.0.0.0/8"), ("destroy-model", "--yes", "staging")]
)
@pytest.mark.parametrize("rest", [TORN, NOT_READY])
def test_unresolved_indefinite_prints_outcome_unknown(
    state_dir: Path, monkeypatch: pytest.MonkeyPatch, words: tuple[str, ...], rest: bytes
):
    monkeypatch.setattr(control_client, "_RETRY_SECONDS", 0.05)
    answers = iter([TORN])

    with raw_socket(state_dir / unix_http.CONTROL, lambda a: models(a) or next(answers, rest)) as asked:
        done = hactl(state_dir, *words)

    assert done.exit_code == 1
    assert DOUBT in done.stderr
    assert "check the service" not in done.stderr
    assert len(asked) >= 2


def test_no_quorum_prints_the_remedy_and_stops_retrying(state_dir: Path):
    answers = iter([NO_QUORUM, INDEFINITE, NO_QUORUM])

    with raw_socket(state_dir / unix_http.CONTROL, lambda _: next(answers)):
        done = [hactl(state_dir, "add-machine") for _ in range(2)]

    assert [(d.exit_code, d.stderr) for d in done] == [
        (4, f"hactl: not done: {REMEDY}\n"),
        (1, f"hactl: {DOUBT}: {REMEDY}\n"),
    ]


def test_refused_after_a_torn_answer_prints_outcome_unknown(state_dir: Path):
    answers = iter([TORN, answer({"error": "Refused", "reason": "there is no such model"}, 400)])

    with raw_socket(state_dir / unix_http.CONTROL, lambda _: next(answers)):
        done = hactl(state_dir, "add-machine")

    assert done.exit_code == 1
    assert done.stderr.startswith(f"hactl: {DOUBT}: ")
    assert done.stderr.endswith("; on retry: there is no such model\n")


@pytest.mark.parametrize(
    ("kind", "status", "facts"),
    [
        (errors.NotReady, 503, ["not done", "why", "hactl status"]),
        (errors.Overloaded, 503, ["not done", "overloaded", "why", "try again"]),
        (errors.Refused, 400, ["why"]),
        (errors.ConstraintFailed, 400, ["why"]),
        (errors.NoDatabase, 400, ["why"]),
        (errors.Indefinite, 409, [DOUBT, "why"]),
        (errors.LibraryTooOld, 400, ["LibraryTooOld", "why"]),
    ],
)
def test_each_error_maps_to_a_status_and_a_message(kind: type[Exception], status: int, facts: list[str]):
    def fail(_: bytes) -> unix_http.Response:
        raise kind("why")

    found, _, body = routes.with_errors(fail)(b"")

    assert isinstance(body, bytes)
    message = str(control_client.refusal(found, body))
    assert found == status
    assert has_facts(message, *facts)
    assert (DOUBT in message) == (kind is errors.Indefinite)


def models(asked: Request) -> bytes | None:
    """Answer a request for the list of models. Return None for any other request."""
    return answer({"models": [STAGING]}) if asked.target == "/models" else None


@pytest.mark.parametrize("first", [TORN, INDEFINITE])
@pytest.mark.parametrize(("words", "now"), [((), "has been destroyed"), (("--no-wait",), "is being destroyed")])
def test_destroy_model_succeeds_if_the_retry_finds_no_model(
    state_dir: Path, first: bytes, words: tuple[str, ...], now: str
):
    answers = iter([answer({"models": [STAGING]}), first, NO_MODEL, *[answer({"models": []})] * 2])

    with raw_socket(state_dir / unix_http.CONTROL, lambda _: next(answers)) as asked:
        done = hactl(state_dir, "destroy-model", "--yes", *words, "staging")

    assert (done.exit_code, done.output) == (0, f"model staging {now}\n")
    assert [a.body for a in asked if a.target == "/models/destroy"] == [{"model": "u-1"}] * 2


def test_destroy_model_fails_for_a_missing_model(state_dir: Path):
    with raw_socket(state_dir / unix_http.CONTROL, lambda a: models(a) or NO_MODEL) as asked:
        done = [hactl(state_dir, "destroy-model", "--yes", name) for name in ("staging", "unknown")]

    assert [(d.exit_code, d.stderr) for d in done] == [
        (1, "hactl: there is no model u-1\n"),
        (1, "hactl: there is no model unknown\n"),
    ]
    assert len([a for a in asked if a.target == "/models/destroy"]) == 1


def test_destroy_model_reports_a_refusal_of_the_retry(state_dir: Path):
    answers = iter([TORN, answer({"error": "Refused", "reason": "it must stay"}, 400)])

    with raw_socket(state_dir / unix_http.CONTROL, lambda a: models(a) or next(answers)):
        done = hactl(state_dir, "destroy-model", "--yes", "staging")

    assert done.exit_code == 1
    assert done.stderr.endswith("; on retry: it must stay\n")


@pytest.mark.parametrize("verb", ["engine", "leases", "models"])
def test_answer_of_another_version_is_reported_as_unexpected(state_dir: Path, verb: str):
    with raw_socket(state_dir / unix_http.CONTROL, lambda _: answer([])):
        done = hactl(state_dir, verb)

    assert (done.exit_code, "unexpected response" in done.stderr) == (1, True)


def test_unsent_request_is_not_indefinite(state_dir: Path):
    done = hactl(state_dir, "add-machine")

    assert done.exit_code == 5
    assert DOUBT not in done.stderr


def tried(asked: Request) -> bytes | None:
    """Answer the dry run of a write. Return None for a write that is to be applied."""
    return None if asked.body["apply"] else answer({"rows-affected": 1, "applied": False})


def write(state_dir: Path) -> Result:
    return hactl(state_dir, "sql", "--timeout", "0.1", "--write", "--yes", "UPDATE t SET n = n + 1")


def test_sql_write_with_a_torn_answer_is_indefinite_without_retry(state_dir: Path):
    with raw_socket(state_dir / unix_http.CONTROL, lambda asked: tried(asked) or TORN) as asked:
        done = write(state_dir)

    assert done.exit_code == 1
    assert DOUBT in done.stderr
    assert [a.body["apply"] for a in asked] == [False, True]


def test_sql_write_that_times_out_is_indefinite(state_dir: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(sql, "_GRACE_SECONDS", 0.2)
    over = threading.Event()

    def answers(asked: Request) -> bytes:
        known = tried(asked)
        if known is None:
            over.wait(30)
        return known or TORN

    with raw_socket(state_dir / unix_http.CONTROL, answers):
        done = write(state_dir)
        over.set()

    assert done.exit_code == 1
    assert DOUBT in done.stderr


def test_sql_write_interrupted_by_ctrl_c_is_indefinite(state_dir: Path, monkeypatch: pytest.MonkeyPatch):
    def request(path: Path, method: str, target: str, body: bytes, timeout_seconds: float) -> tuple[int, bytes]:
        if b'"apply":true' in body:
            raise KeyboardInterrupt
        return 200, b'{"rows-affected": 1, "applied": false}'

    monkeypatch.setattr(unix_http, "request", request)
    done = write(state_dir)

    assert done.exit_code == 1
    assert DOUBT in done.stderr


def test_dry_run_and_read_are_never_indefinite(state_dir: Path):
    with raw_socket(state_dir / unix_http.CONTROL, lambda _: TORN) as asked:
        found = [write(state_dir), hactl(state_dir, "sql", "SELECT 1")]

    assert [done.exit_code for done in found] == [5, 5]
    assert not any(DOUBT in done.stderr for done in found)
    assert len(asked) == 2
