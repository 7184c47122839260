"""The actions about jobs. hactl does the work. Nothing restarts, so they also work while a refresh is pending."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import ops

import db_cluster
import hactl_process
from actions import parameters, results
from controller.unit.failure import Failure

_DETAILS = ("reason", "holder", "last-success", "last-failure", "last-error", "next-run")


class JobActions(ops.Object):
    def __init__(self, charm: ops.CharmBase) -> None:
        super().__init__(charm, "job-actions")

    def list_jobs(self, event: ops.ActionEvent) -> None:
        self._run(event, ["jobs"], event.load_params(parameters.ListJobs).name.split())

    def pause_job(self, event: ops.ActionEvent) -> None:
        self._order(event, "pause-job")

    def resume_job(self, event: ops.ActionEvent) -> None:
        self._order(event, "resume-job")

    def run_job(self, event: ops.ActionEvent) -> None:
        self._order(event, "run-job")

    def move_job(self, event: ops.ActionEvent) -> None:
        target = event.load_params(parameters.Job).to.strip()
        ids = {unit: i for i, unit in self._units().items()}
        if target and target not in {*ids, *ids.values()}:
            event.fail(f"{target} is no unit of this cluster: choose one of {', '.join(ids)}")
        else:
            self._order(event, "move-job", *([f"--to={ids.get(target, target)}"] if target else []))

    def _order(self, event: ops.ActionEvent, *words: str) -> None:
        job = event.load_params(parameters.Job)
        model = [f"--model={job.model.strip()}"] if job.model.strip() else []
        self._run(event, [*words, *model], [job.name.strip()])

    def _run(self, event: ops.ActionEvent, words: Sequence[str], names: Sequence[str]) -> None:
        try:
            jobs = hactl_process.run(words, names, event.log)["jobs"]
        except (Failure, OSError, ValueError) as error:
            event.fail(str(error))
            return
        units = self._units()
        event.set_results(results.listing("jobs", jobs, lambda job: _line(job, units)))

    def _units(self) -> dict[str, str]:
        """Return the unit of each controller id."""
        relation = self.model.get_relation(db_cluster.ENDPOINT)
        units = db_cluster.AppBag.parse(relation.data[self.model.app]).units if relation else {}
        return {i: unit for i, unit in units.items() if unit}


def _line(job: Mapping[str, str], units: Mapping[str, str]) -> str:
    shown = {**job, "holder": units.get(job["holder"], job["holder"])}
    name = f"{job['name']} of {job['model']}" if job["model"] else job["name"]
    details = (f"{key.replace('-', ' ')}: {shown[key]}" for key in _DETAILS if shown[key])
    return "; ".join([f"{name} ({job['schedule']}): {job['state']}", *details])
