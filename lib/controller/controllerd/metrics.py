"""The metrics of controllerd's workers, for Prometheus. docs/reference/metrics.md lists the names.

The metrics are derived from the dependency engine's report on each scrape. A worker that is not running here has no
metrics.
"""

from __future__ import annotations

import datetime
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from prometheus_client.metrics_core import HistogramMetricFamily, Metric

from controller.scheduler.listing import JobStatus
from dbaccessor.member.reporting.metrics import Values, counter, gauge

type Report = Mapping[str, Any]


def of_jobs(jobs: Sequence[JobStatus]) -> Iterator[Metric]:
    """Yield the job metrics, which are the same on every controller.

    The label is `name`, because Prometheus sets `job` itself.
    """
    failing = {(job.name, job.model): float(job.is_failing) for job in jobs}
    yield gauge("job_failing", "1 if a job is failing or missing its slots.", failing, "name", "model")
    overdue = {(job.name, job.model): job.overdue_seconds for job in jobs}
    yield gauge("job_overdue_seconds", "How long a due run has been waiting to start.", overdue, "name", "model")
    last_successes = {
        (j.name, j.model): datetime.datetime.fromisoformat(j.last_success).timestamp() for j in jobs if j.last_success
    }
    yield gauge(
        "job_last_success_timestamp_seconds", "Time of a job's last successful run.", last_successes, "name", "model"
    )


def collect(report: Report, starts: Values) -> Iterator[Metric]:
    """Yield all metrics. `starts` counts worker starts by dependency engine and worker, summed over all models."""
    workers = report["manifolds"]
    yield counter("engine_worker_starts", "Number of times a worker was started.", starts, "engine", "worker")
    running = {name: float(worker["state"] == "started") for name, worker in workers.items()}
    yield gauge("engine_worker_running", "1 for each running controller worker.", running, "worker")
    for name, metrics_of in _WORKERS.items():
        worker_report = workers.get(name, {}).get("report")
        if worker_report is not None:
            yield from metrics_of(worker_report)


def _health(health: Report) -> Iterator[Metric]:
    yield gauge("workers_failing", "Workers that keep failing, plus plugins that are not in use.", health["failing"])
    help_text = "Models without a responsible controller."
    yield gauge("models_without_holder", help_text, health["models-without-holder"])


def _addresses(setter: Report) -> Iterator[Metric]:
    help_prefix = "Controllers without an address"
    yield gauge("api_address_fallbacks", f"{help_prefix} in the management space.", len(setter["fallbacks"]))
    yield gauge("api_address_skipped", f"{help_prefix} that other machines can dial.", len(setter["skipped"]))


def _api(server: Report) -> Iterator[Metric]:
    if not server["served"]:
        return
    connections = {"yes": server["connections"], "no": server["not-logged-in"]}
    yield gauge("api_connections", "Open API connections.", connections, "logged_in")
    yield gauge("api_agents", "Agents connected to this controller.", server["agents"])
    help_text = "Connections that closed before their first request."
    yield counter("api_connections_refused", help_text, server["refused"], "why")
    failed_logins = {"denied": server["failed-logins"], "held-back": server["failed-logins-held-back"]}
    yield counter("api_logins_failed", "Failed logins.", failed_logins, "how")


def _agents(census: Report) -> Iterator[Metric]:
    counts = {(model, state): count for model, states in census["agents"].items() for state, count in states.items()}
    yield gauge("agents", "Machine agents, by presence.", counts, "model", "state")


def _leases(manager: Report) -> Iterator[Metric]:
    counters: Counter[str] = Counter(manager["counters"])
    yield gauge("lease_held", "Leases held by this controller.", manager["held"])
    yield gauge("lease_waiting", "Workers on this controller that are waiting for a lease.", manager["waiting"])
    claims = {"granted": counters["claims"], "denied": counters["denied"]}
    yield counter("lease_claims", "Claims for leases that this controller did not hold.", claims, "result")
    yield counter("lease_extensions", "Claims for leases that this controller already held.", counters["extensions"])
    renewals = {"done": counters["renewals"], "failed": counters["failed-renewals"]}
    yield counter("lease_renewals", "Attempts to renew this controller's leases.", renewals, "result")
    late_help = "Renewals that were late but completed before the lease expired."
    yield counter("lease_late_renewals", late_help, counters["late-renewals"])
    yield counter("lease_revocations", "Leases released voluntarily.", counters["given-up"])
    yield counter("lease_losses", "Leases lost, by reason.", manager["losses"], "reason")
    yield counter("lease_lookups", "Queries for changed leases.", manager["lookups"], "result")
    if "least-seconds-left" in manager:
        remaining_help = "Shortest time remaining on a lease at renewal."
        yield gauge("lease_least_seconds_left", remaining_help, manager["least-seconds-left"])
    takeovers = manager["take-overs"]
    yield HistogramMetricFamily(
        "ha_controller_lease_takeover_seconds",
        "Time from the last observed change to another controller's lease until this controller acquired it.",
        buckets=[*takeovers["within"].items(), ("+Inf", takeovers["count"])],
        sum_value=takeovers["total-seconds"],
    )


def _machines(models: Report) -> Iterator[Metric]:
    """Yield the metrics of the models that this controller provisions. Counters reset to 0 after a takeover."""
    all_reports = {
        m["name"]: m["manifolds"].get("compute-provisioner", {}).get("report") for m in models["models"].values()
    }
    reports = {model: report for model, report in all_reports.items() if report is not None}
    if not reports:
        return

    def by_result(counter_names: Mapping[str, str]) -> Values:
        """Return counters by model and result. `counter_names` maps each result label to a counter in the report."""
        return {
            (model, result): r["counters"][name]
            for model, r in reports.items()
            for result, name in counter_names.items()
        }

    states = {(model, state): count for model, r in reports.items() for state, count in r["machines"].items()}
    yield gauge("machines", "Machines, by state.", states, "model", "state")
    starts = by_result({"started": "started", "adopted": "adopted", "failed": "failed-starts"})
    yield counter("machine_starts", "Requests to start a machine's instance, by result.", starts, "model", "result")
    stops = by_result({"stopped": "stopped", "failed": "failed-stops"})
    yield counter("machine_stops", "Requests to stop a machine's instance, by result.", stops, "model", "result")
    leaks = {model: r["counters"]["unknown-stopped"] for model, r in reports.items()}
    yield counter(
        "machine_leaks_stopped", "Instances that were stopped after their machine had been removed.", leaks, "model"
    )
    lost = {model: r["counters"]["lost"] for model, r in reports.items()}
    yield counter("machine_lost", "Machines whose instance is no longer listed by any provider.", lost, "model")


_WORKERS = {
    "agent-census": _agents,
    "api-address-setter": _addresses,
    "api-server": _api,
    "health": _health,
    "lease-manager": _leases,
    "model-worker-manager": _machines,
}
