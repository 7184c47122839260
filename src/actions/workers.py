"""The actions that manage custom workers, using hactl. controllerd handles any restart without the charm."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import msgspec
import ops

import hactl_process
import paths
import workload
from actions import parameters, results
from controller.unit import control_client
from controller.unit.failure import Failure
from dbaccessor import errors

_JOBS_ENTRY_POINT = "ha_controller.jobs"


class WorkerActions(ops.Object):
    def __init__(self, charm: ops.CharmBase) -> None:
        super().__init__(charm, "worker-actions")
        self._unit = charm.unit.name

    def list_workers(self, event: ops.ActionEvent) -> None:
        _run(event, "workers", [])

    def install_workers(self, event: ops.ActionEvent) -> None:
        file = event.load_params(parameters.InstallWorkers).file.strip()
        if Path(file).is_absolute() and Path(file).is_file():
            _change_workers(event, "install-workers", [file], lambda: not _has_jobs(Path(file)))
        else:
            event.fail(
                f"{self._unit} has no file {file}: copy it to the unit with `juju scp`, and pass its absolute path"
            )

    def remove_workers(self, event: ops.ActionEvent) -> None:
        names = event.load_params(parameters.RemoveWorkers).names.replace(",", " ").split()
        _change_workers(event, "remove-workers", names, lambda: _includes_manifolds(names))


def _change_workers(
    event: ops.ActionEvent, subcommand: str, arguments: list[str], restarts: Callable[[], bool]
) -> None:
    """Run a subcommand that changes the workers, unless it would restart controllerd while a refresh is pending.

    That restart would wait for a hook, and no hook can run during the action.
    """
    with results.fail_on_error(event):
        if workload.restart_pending_seconds() is not None and restarts():
            event.fail("a refresh is pending on this unit: wait for it to finish")
        else:
            _run(event, subcommand, arguments)


def _has_jobs(file: Path) -> bool:
    from controller.plugins import compatibility, wheels  # Imported lazily: every hook imports this module.

    try:
        return any(_JOBS_ENTRY_POINT in compatibility.entry_points(content) for content in wheels.read(file).values())
    except errors.Refused as error:
        raise Failure(str(error)) from error


def _includes_manifolds(names: list[str]) -> bool:
    """Return whether any of these packages is part of the rollout of manifolds."""
    from packaging.utils import canonicalize_name

    from controller.plugins import rollout

    packages = {canonicalize_name(name.strip()) for name in names}
    state = control_client.get(paths.STATE_DIR, "/workers", rollout.Rollout)
    return any(wheel.name in packages for wheel in (*state.installed.wheels, *state.target.wheels))


def _run(event: ops.ActionEvent, subcommand: str, arguments: list[str]) -> None:
    try:
        report = hactl_process.run([subcommand], arguments, event.log)
    except (Failure, OSError, ValueError) as error:
        event.fail(str(error))
        return
    schedules = report.get("next-runs", {})
    next_runs = "\n".join(f"{job}: {', '.join(times) or 'none, it is paused'}" for job, times in schedules.items())
    event.set_results(
        {
            "installed": ", ".join(f"{wheel['name']} {wheel['version']}" for wheel in report["installed"]) or "nothing",
            "controllers": "; ".join(f"{i}: {state}" for i, state in report["controllers"].items()),
            "json": msgspec.json.encode(report).decode(),
            **({"next-runs": next_runs} if next_runs else {}),
            **({"rejected": report["rejected"]} if report["rejected"] else {}),
        }
    )
