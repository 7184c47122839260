"""The actions about jobs. hactl does the work. Nothing restarts, so they also work while a refresh is pending."""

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
        asked = event.load_params(parameters.ListJobRuns)
        options = _options(model=asked.model, outcome=asked.outcome, limit=str(asked.limit))
        self._run(event, ["job-runs", *options], [asked.name.strip()])

    def pause_job(self, event: ops.ActionEvent) -> None:
        self._order(event, "pause-job")

    def resume_job(self, event: ops.ActionEvent) -> None:
        self._order(event, "resume-job")

    def run_job(self, event: ops.ActionEvent) -> None:
        asked = event.load_params(parameters.RunJob)
        words = ["run-job", *_options(model=asked.model, slot=asked.slot)]
        if asked.force:
            words.append("--force")
        if asked.wait:
            words += ["--wait", f"--timeout={asked.timeout}"]
        self._run(event, words, [asked.name.strip()])

    def move_job(self, event: ops.ActionEvent) -> None:
        target = event.load_params(parameters.Job).to.strip()
        ids = {unit: i for i, unit in self._units().items()}
        if target and target not in {*ids, *ids.values()}:
            event.fail(f"{target} is not a unit of this cluster: choose one of {', '.join(ids)}")
        else:
            self._order(event, "move-job", *([f"--to={ids.get(target, target)}"] if target else []))

    def _order(self, event: ops.ActionEvent, *words: str) -> None:
        job = event.load_params(parameters.Job)
        self._run(event, [*words, *_options(model=job.model)], [job.name.strip()])

    def _run(self, event: ops.ActionEvent, words: Sequence[str], names: Sequence[str]) -> None:
        try:
            found = hactl_process.run(words, names, event.log)
        except (Failure, OSError, ValueError) as error:
            event.fail(str(error))
            return
        units = self._units()
        if "runs" in found:
            listed = results.listing("runs", found["runs"], lambda run: _run_line(run, units))
            output = next((run["output"] for run in found["runs"] if run["ended"]), "")
            event.set_results(listed | ({"output": output} if output else {}))
        else:
            event.set_results(results.listing("jobs", found["jobs"], lambda job: _line(job, units)))

    def _units(self) -> dict[str, str]:
        """Return the unit of each controller id."""
        relation = self.model.get_relation(db_cluster.ENDPOINT)
        units = db_cluster.AppBag.parse(relation.data[self.model.app]).units if relation else {}
        return {i: unit for i, unit in units.items() if unit}


def _options(**values: str) -> list[str]:
    return [f"--{name}={value.strip()}" for name, value in values.items() if value.strip()]


def _run_line(run: Mapping[str, str], units: Mapping[str, str]) -> str:
    shown = {**run, "unit": units.get(run["controller"], run["controller"])}
    slots = run["slot"] if run["last-slot"] in ("", run["slot"]) else f"{run['slot']} to {run['last-slot']}"
    details = (f"{key}: {shown[key]}" for key in _RUN_DETAILS if shown[key])
    return "; ".join([f"{slots or 'no slot'}: {run['outcome']}", *details])


def _line(job: Mapping[str, str], units: Mapping[str, str]) -> str:
    shown = {**job, "holder": units.get(job["holder"], job["holder"])}
    name = f"{job['name']} of {job['model']}" if job["model"] else job["name"]
    details = (f"{key.replace('-', ' ')}: {shown[key]}" for key in _DETAILS if shown[key])
    return "; ".join([f"{name} ({job['schedule']}): {job['state']}", *details])
