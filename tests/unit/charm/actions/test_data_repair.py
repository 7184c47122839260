"""The actions restore-backup and recover-cluster: the arguments for hactl, and the results for the operator."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import ops
import pytest
from ops import testing

import controller_conf
import paths
from controller.unit import hold
from fakes.charm_machine import FOUNDED, OWN, Machine, relation, state
from message_facts import has_facts

ARCHIVE = {"made": "2026-11-22T03:00:00Z", "databases": [{"name": "controller"}, {"name": "prod"}]}
PLAN = {
    "directories": [
        {"directory": "/old", "index": 3, "chosen": False},
        {"directory": "/new", "index": 9, "chosen": True},
    ],
    "refusal": "",
    "losses": [{"directory": "/old", "what": "2 entries", "entries": 2}],
    "member-losses": [],
    "not-given": [{"controller-id": "1", "name": "controller-1-5", "role": "voter"}],
    "warnings": [],
    "needs-force": False,
    "logins": "these users can log in: ann",
}


class Hactl:
    """A program in place of hactl. It answers with a document, and records its arguments."""

    def __init__(self, folder: Path) -> None:
        self._arguments = folder / "arguments"
        self._folder = folder

    def answers(self, document: dict[str, Any], *, remark: str = "", code: int = 0) -> None:
        (self._folder / "document").write_text(json.dumps(document))
        (self._folder / "remark").write_text(remark)
        paths.HACTL.parent.mkdir(exist_ok=True)
        paths.HACTL.write_text(
            f"#!/bin/sh\necho \"$*\" >>'{self._arguments}'\ncat '{self._folder}/document'\n"
            f"cat '{self._folder}/remark' >&2\nexit {code}\n"
        )
        paths.HACTL.chmod(0o755)

    @property
    def calls(self) -> list[str]:
        return self._arguments.read_text().splitlines() if self._arguments.exists() else []


@pytest.fixture
def hactl(machine: Machine, tmp_path: Path) -> Hactl:
    return Hactl(tmp_path)


def run(machine: Machine, action: str, **params: object) -> dict[str, Any]:
    given = {key.strip("_").replace("_", "-"): value for key, value in params.items()}
    machine.run(machine.context.on.action(action, params=given), state(relation(FOUNDED, OWN), "10.0.0.4/24"))
    return dict(machine.context.action_results or {})


def test_restore_dry_run_reports_losses_and_the_apply_command(machine: Machine, hactl: Hactl, tmp_path: Path):
    file = tmp_path / "ha.tar"
    file.touch()
    hactl.answers({"archive": ARCHIVE, "lost": "all writes after 2026-11-22T03:00:00Z"})

    results = run(machine, "restore-backup", file=str(file))

    assert hactl.calls == [f"restore --put-aside --force --dry-run --format json -- {file}"]
    assert results.keys() == {"would-do", "lost", "next"}
    assert has_facts(results["would-do"], "replace", "all units", "2 databases", file)
    assert has_facts(results["lost"], "after 2026-11-22T03:00:00Z")
    assert results["next"] == f"juju run control/0 restore-backup apply=control/0 file={file}\n"
    assert not machine.systemd.running, "a dry run starts and stops nothing"


def test_restore_runs_when_apply_names_the_unit(machine: Machine, hactl: Hactl, tmp_path: Path):
    file = tmp_path / "ha.tar"
    file.touch()
    hactl.answers({"rows": {"controller": 3, "prod": 4}}, remark="hactl: prod: 4 rows so far\n")

    results = run(machine, "restore-backup", file=str(file), apply="control/0", new_cluster=True)

    assert hactl.calls == [f"restore --put-aside --force --new-cluster --format json -- {file}"]
    assert results["done"] == f"{file} was restored: 2 databases, 7 rows"
    assert results["old-data"] == str(machine.state_dir / "aside")
    assert machine.context.action_logs == ["prod: 4 rows so far"]
    replacing = ops.MaintenanceStatus("replacing the cluster's data")
    assert replacing in machine.context.unit_status_history, "juju status must show the restore while it runs"


@pytest.mark.parametrize("apply", ["", "control/0"])
def test_restore_names_the_databases_that_it_removes(machine: Machine, hactl: Hactl, tmp_path: Path, apply: str):
    (tmp_path / "ha.tar").touch()
    hactl.answers({"archive": ARCHIVE, "lost": "", "rows": {}, "removal-warning": "app-blog is removed"})

    results = run(machine, "restore-backup", file=str(tmp_path / "ha.tar"), apply=apply)

    assert results["removed"] == "app-blog is removed"


def test_restore_passes_partial_on_and_names_the_users_who_can_log_in(machine: Machine, hactl: Hactl, tmp_path: Path):
    (file := tmp_path / "ha.tar").touch()
    hactl.answers({}, remark="hactl: add --partial\n", code=1)
    with pytest.raises(testing.ActionFailed, match="add partial=true"):
        run(machine, "restore-backup", file=str(file))
    hactl.answers({"archive": ARCHIVE, "lost": "", "logins": "ann can log in"})

    results = run(machine, "restore-backup", file=str(file), partial=True)

    assert " --partial " in hactl.calls[-1]
    assert (results["logins"], " partial=true " in results["next"]) == ("ann can log in", True)


@pytest.mark.parametrize("action", ["restore-backup", "recover-cluster"])
@pytest.mark.parametrize("apply", ["true", "control/1"])
def test_apply_must_name_the_unit_that_runs_the_action(machine: Machine, hactl: Hactl, action: str, apply: str):
    """If several units applied it, each would begin an epoch of the same number, and no cluster would yield."""
    with pytest.raises(testing.ActionFailed, match="pass apply=control/0"):
        run(machine, action, apply=apply, **({"file": "/x"} if action == "restore-backup" else {}))

    assert hactl.calls == []


def test_restore_fails_if_the_backup_is_not_on_the_unit(machine: Machine, hactl: Hactl):
    with pytest.raises(testing.ActionFailed, match=r"control/0 has no file /nowhere\.tar.*juju scp"):
        run(machine, "restore-backup", file="/nowhere.tar")


def test_restore_on_a_held_unit_suggests_start_service(machine: Machine, hactl: Hactl, tmp_path: Path):
    (tmp_path / "ha.tar").touch()
    hold.hold(machine.state_dir)
    hactl.answers({"rows": {}})

    results = run(machine, "restore-backup", file=str(tmp_path / "ha.tar"), apply="control/0")

    assert results["next"] == "juju run control/0 start-service\n"
    assert not machine.systemd.running


def test_recover_dry_run_reports_chosen_data_and_unknowns(machine: Machine, hactl: Hactl):
    hactl.answers(PLAN)

    results = run(machine, "recover-cluster", from_="/old /new", salvage=True)

    assert hactl.calls == [f"recover --into {machine.state_dir} --salvage --format json -- /old /new"]
    assert has_facts(results.pop("would-do"), "continue", "/new", "index 9")
    assert results == {
        "lost": "/old: 2 entries",
        "not-compared": "controller 1",
        "logins": "these users can log in: ann",
        "next": "juju run control/0 recover-cluster apply=control/0 salvage=true 'from=/old /new'\n",
    }


def test_recover_dry_run_names_the_units_that_would_discard_data(machine: Machine, hactl: Hactl):
    controller_conf.write(FOUNDED.conf("0", network_latency_ms=60, extra={}), machine.state_dir)
    hactl.answers({**PLAN, "losses": [], "member-losses": [{"controller-id": "1", "what": "its newer log"}]})

    results = run(machine, "recover-cluster", force=True)

    assert (results["lost"], results["not-compared"]) == ("control/1: its newer log", "control/1")


def test_recover_dry_run_with_warnings_suggests_no_next_step(machine: Machine, hactl: Hactl):
    hactl.answers({**PLAN, "warnings": ["controller 2 has a newer log: or say --force"], "needs-force": True})

    results = run(machine, "recover-cluster")

    assert results["careful"] == "controller 2 has a newer log: or say force=true"
    assert "next" not in results


def test_directory_named_like_an_option_is_passed_as_a_directory(machine: Machine, hactl: Hactl):
    hactl.answers(PLAN)

    run(machine, "recover-cluster", from_="--apply /new")

    assert hactl.calls == [f"recover --into {machine.state_dir} --format json -- --apply /new"]


def test_recover_defaults_to_the_units_own_data(machine: Machine, hactl: Hactl):
    hactl.answers(PLAN)

    assert run(machine, "recover-cluster", apply="control/0")["done"].startswith("continue with the data in /new")

    assert hactl.calls == [f"recover --into {machine.state_dir} --apply --format json -- {machine.state_dir}"]


@pytest.mark.parametrize("told", ["refusal", "remark"])
def test_hactl_refusal_is_reworded_with_action_parameters(machine: Machine, hactl: Hactl, told: str):
    reason = "it is damaged: give --salvage to go on"
    hactl.answers({"refusal": reason} if told == "refusal" else {}, remark=f"hactl: {reason}\n", code=1)

    with pytest.raises(testing.ActionFailed, match="it is damaged: give salvage=true to go on"):
        run(machine, "recover-cluster")
