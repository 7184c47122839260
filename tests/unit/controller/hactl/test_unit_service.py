"""hactl stops its unit's service while it replaces the data, and hooks cannot start it in the meantime."""

from __future__ import annotations

import os
import signal
from pathlib import Path
from types import SimpleNamespace

import pytest

from controller.hactl import unit_service
from controller.node import Node
from controller.unit import hold


class Unit:
    """A unit's state directory, and a systemctl that records its calls."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.state_dir = folder / "state"
        self.state_dir.mkdir()
        self._calls = folder / "calls"
        program = folder / "bin" / "systemctl"
        program.parent.mkdir()
        held = self.state_dir / hold.FILE_NAME
        program.write_text(f"#!/bin/sh\n[ -e '{held}' ] && is=held || is=free\necho \"$1 $is\" >>'{self._calls}'\n")
        program.chmod(0o755)
        monkeypatch.setenv("PATH", f"{program.parent}{os.pathsep}{os.environ['PATH']}")
        monkeypatch.setenv(unit_service.STATE_DIR, str(self.state_dir))
        monkeypatch.setenv(unit_service.UNIT, "controller/0")

    @property
    def calls(self) -> list[str]:
        return self._calls.read_text().splitlines() if self._calls.exists() else []


@pytest.fixture
def unit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Unit:
    return Unit(tmp_path, monkeypatch)


def test_service_is_held_while_stopped_and_started_afterwards(unit: Unit):
    with unit_service.stopped([unit.state_dir]):
        assert unit.calls == ["stop held"]
        assert hold.is_held(unit.state_dir)

    assert unit.calls == ["stop held", "start free"]
    assert unit_service.next_step() == "controllerd has been started"


@pytest.mark.parametrize(("is_operators", "absence"), [(False, "restart"), (True, "hold")])
def test_other_units_advise_start_service_only_for_an_operators_hold(unit: Unit, is_operators, absence):
    if is_operators:
        hold.hold(unit.state_dir)

    with unit_service.stopped([unit.state_dir]):
        assert Node._absence(SimpleNamespace(state_dir=unit.state_dir)) == absence


def test_a_service_that_an_operator_holds_stays_stopped(unit: Unit):
    hold.hold(unit.state_dir)

    with unit_service.stopped([unit.state_dir]):
        pass

    assert (unit.calls, hold.is_held(unit.state_dir)) == (["stop held"], True)
    assert "juju run controller/0 start-service" in unit_service.next_step()


def test_the_service_does_not_stop_for_another_directory(unit: Unit, tmp_path: Path):
    with unit_service.stopped([tmp_path]):
        pass

    assert unit.calls == []


def test_without_the_state_dir_variable_no_service_is_stopped(unit: Unit, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.delenv(unit_service.STATE_DIR)

    with unit_service.stopped([unit.state_dir]):
        pass

    assert unit.calls == []


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGTERM])
def test_sighup_and_sigterm_release_the_hold(unit: Unit, number: signal.Signals):
    before = signal.getsignal(number)

    with pytest.raises(SystemExit), unit_service.stopped([unit.state_dir]):
        signal.raise_signal(number)

    assert (unit.calls, hold.is_held(unit.state_dir)) == (["stop held", "start free"], False)
    assert signal.getsignal(number) is before
