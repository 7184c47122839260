"""The actions that manage jobs, using hactl. They restart nothing, so they also work while a refresh is pending."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import ops

import db_cluster
import hactl_process
from actions import parameters, results
from controller.unit.failure import Failure

_DETAILS = ("reason", "holder", "running-since", "last-success", "last-failure", "last-error", "next-run")
_RUN_DETAILS = ("model", "attempt", "unit", "started", "ended", "reason")


class JobActions(ops.Object):
    def __init__(self, charm: ops.CharmBase) -> None:
        super().__init__(charm, "job-actions")

    def list_jobs(self, event: ops.ActionEvent) -> None:
        self._run(event, ["jobs"], event.load_params(parameters.ListJobs).name.split())

    def list_job_runs(self, event: ops.ActionEvent) -> None:
        params = event.load_params(parameters.ListJobRuns)
        options = _format_options(model=params.model, outcome=params.outcome, limit=str(params.limit))
        self._run(event, ["job-runs", *options], [params.name.strip()])

    def pause_job(self, event: ops.ActionEvent) -> None:
        self._control_job(event, "pause-job")

    def resume_job(self, event: ops.ActionEvent) -> None:
        self._control_job(event, "resume-job")

    def run_job(self, event: ops.ActionEvent) -> None:
        params = event.load_params(parameters.RunJob)
        arguments = ["run-job", *_format_options(model=params.model, slot=params.slot)]
        if params.force:
            arguments.append("--force")
        if params.wait:
            arguments += ["--wait", f"--timeout={params.timeout}"]
        self._run(event, arguments, [params.name.strip()])

    def move_job(self, event: ops.ActionEvent) -> None:
        target = event.load_params(parameters.Job).to.strip()
        ids = {unit: i for i, unit in self._read_unit_names().items()}
        if target and target not in {*ids, *ids.values()}:
            event.fail(f"{target} is not a unit of this cluster: choose one of {', '.join(ids)}")
        else:
            self._control_job(event, "move-job", *([f"--to={ids.get(target, target)}"] if target else []))

    def _control_job(self, event: ops.ActionEvent, *arguments: str) -> None:
        job = event.load_params(parameters.Job)
        self._run(event, [*arguments, *_format_options(model=job.model)], [job.name.strip()])

    def _run(self, event: ops.ActionEvent, arguments: Sequence[str], names: Sequence[str]) -> None:
        try:
            report = hactl_process.run(arguments, names, event.log)
        except (Failure, OSError, ValueError) as error:
            event.fail(str(error))
            return
        units = self._read_unit_names()
        if "runs" in report:
            listing = results.listing("runs", report["runs"], lambda run: _format_run(run, units))
            output = next((run["output"] for run in report["runs"] if run["ended"]), "")
            event.set_results(listing | ({"output": output} if output else {}))
        else:
            event.set_results(results.listing("jobs", report["jobs"], lambda job: _format_job(job, units)))

    def _read_unit_names(self) -> dict[str, str]:
        """Return the unit names by controller id."""
        relation = self.model.get_relation(db_cluster.ENDPOINT)
        units = db_cluster.AppBag.parse(relation.data[self.model.app]).units if relation else {}
        return {i: unit for i, unit in units.items() if unit}


def _format_options(**values: str) -> list[str]:
    return [f"--{name}={value.strip()}" for name, value in values.items() if value.strip()]


def _format_run(run: Mapping[str, str], units: Mapping[str, str]) -> str:
    fields = {**run, "unit": units.get(run["controller"], run["controller"])}
    slots = run["slot"] if run["last-slot"] in ("", run["slot"]) else f"{run['slot']} to {run['last-slot']}"
    details = (f"{key}: {fields[key]}" for key in _RUN_DETAILS if fields[key])
    return "; ".join([f"{slots or 'no slot'}: {run['outcome']}", *details])


def _format_job(job: Mapping[str, str], units: Mapping[str, str]) -> str:
    fields = {**job, "holder": units.get(job["holder"], job["holder"])}
    name = f"{job['name']} of {job['model']}" if job["model"] else job["name"]
    details = (f"{key.replace('-', ' ')}: {fields[key]}" for key in _DETAILS if fields[key])
    return "; ".join([f"{name} ({job['schedule']}): {job['state']}", *details])
