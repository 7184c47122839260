"""The actions about the operator's own workers. hactl does the work, and controllerd restarts without the charm."""

from __future__ import annotations

from pathlib import Path

import msgspec
import ops

import hactlprocess
import workload
from actions import parameters
from controller.control.failure import Failure


class WorkerActions(ops.Object):
    def __init__(self, charm: ops.CharmBase) -> None:
        super().__init__(charm, "worker-actions")
        self._unit = charm.unit.name

    def list_workers(self, event: ops.ActionEvent) -> None:
        _run(event, "workers", [])

    def install_workers(self, event: ops.ActionEvent) -> None:
        file = event.load_params(parameters.InstallWorkers).file.strip()
        if Path(file).is_absolute() and Path(file).is_file():
            _run(event, "install-workers", [file])
        else:
            event.fail(f"{self._unit} has no file {file}: copy it there with `juju scp`, and give its full path")

    def remove_workers(self, event: ops.ActionEvent) -> None:
        _run(event, "remove-workers", event.load_params(parameters.RemoveWorkers).names.replace(",", " ").split())


def _run(event: ops.ActionEvent, verb: str, arguments: list[str]) -> None:
    if verb != "workers" and workload.due_seconds() is not None:
        event.fail("a refresh is pending on this unit: let it end first")  # It needs a hook, which this would block.
        return
    try:
        found = hactlprocess.run([verb], arguments, event.log)
    except (Failure, OSError, ValueError) as error:
        event.fail(str(error))
        return
    event.set_results(
        {
            "installed": ", ".join(f"{wheel['name']} {wheel['version']}" for wheel in found["installed"]) or "nothing",
            "controllers": "; ".join(f"{i}: {state}" for i, state in found["controllers"].items()),
            "json": msgspec.json.encode(found).decode(),
            **({"rejected": found["rejected"]} if found["rejected"] else {}),
        }
    )
