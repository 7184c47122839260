"""Ctrl-C before, during and after a change."""

import signal

import pytest
from typer.testing import CliRunner

from controller.hactl.app import app
from dbaccessor.cli import interrupts


@pytest.fixture(autouse=True)
def _as_on_a_terminal():
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    assert signal.signal(signal.SIGINT, before) is signal.default_int_handler


def control_c():
    signal.raise_signal(signal.SIGINT)


@pytest.mark.parametrize(
    ("steps", "said"),
    [
        ([control_c], "nothing was changed"),
        ([interrupts.defer, control_c, control_c], "outcome unknown"),
        ([interrupts.defer, control_c, lambda: interrupts.describe(lambda: "it is stored")], "it is stored"),
        ([interrupts.defer, lambda: interrupts.describe(lambda: "it is stored"), control_c], "it is stored"),
    ],
)
def test_interrupted_reports_what_was_changed(steps, said):
    with pytest.raises(interrupts.Interrupted, match=said), interrupts.reported():
        for step in steps:
            step()


def test_defer_does_nothing_outside_of_a_command():
    interrupts.defer()

    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


@pytest.mark.parametrize(("presses", "code", "said"), [(1, 0, "user ann: removed"), (2, 1, "outcome unknown")])
def test_hactl_waits_for_the_response_to_a_change(monkeypatch, presses, code, said):
    def request(*_):
        for _ in range(presses):
            control_c()
        return 200, b'{"name": "ann", "state": "removed"}'

    monkeypatch.setattr("controller.unit.unix_http.request", request)

    done = CliRunner().invoke(app, ["remove-user", "ann"])

    assert (done.exit_code, said in done.output) == (code, True)
