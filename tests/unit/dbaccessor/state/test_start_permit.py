"""The file that records whether a node has been allowed to start since the last boot."""

from __future__ import annotations

from pathlib import Path

from dbaccessor.state.start_permit import StartPermit


def polled_permit(file: Path | None, *, running: bool = False) -> StartPermit:
    """Return the permit after one poll."""
    permit = StartPermit(file)
    permit.poll(running=running)
    return permit


def test_a_node_that_no_charm_starts_needs_no_permit():
    assert polled_permit(None).given


def test_a_hook_gives_the_permit_by_creating_the_file(tmp_path: Path):
    file = tmp_path / "start-permit"
    permit = polled_permit(file)
    assert not permit.given

    file.touch()
    permit.poll(running=False)

    assert permit.given


def test_permit_survives_a_process_restart_in_the_same_boot(tmp_path: Path):
    file = tmp_path / "run" / "start-permit"

    assert polled_permit(file, running=True).given
    assert polled_permit(file).given


def test_unwritable_permit_does_not_stop_a_running_node(tmp_path: Path):
    (tmp_path / "run").touch()

    assert polled_permit(tmp_path / "run" / "start-permit", running=True).given
