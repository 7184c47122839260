"""The metrics of controllerd's workers, for Prometheus. docs/reference/metrics.md lists the names.

When Prometheus asks, the metrics are read from the dependency engine's report. A worker that does not run here has no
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

Report = Mapping[str, Any]


def of_jobs(jobs: Sequence[JobStatus]) -> Iterator[Metric]:
    """Yield the same values on every controller. The label is `name`, because Prometheus sets `job` itself."""
    failing = {(job.name, job.model): float(job.is_failing) for job in jobs}
    yield gauge("job_failing", "1 if a job is failing or missing its slots.", failing, "name", "model")
    overdue = {(job.name, job.model): job.overdue_seconds for job in jobs}
    yield gauge("job_overdue_seconds", "How long a due run has been waiting to start.", overdue, "name", "model")
    good = {
        (j.name, j.model): datetime.datetime.fromisoformat(j.last_success).timestamp() for j in jobs if j.last_success
    }
    yield gauge("job_last_success_timestamp_seconds", "Time of a job's last successful run.", good, "name", "model")


def collect(report: Report, starts: Values) -> Iterator[Metric]:
    """Yield all metrics. `starts` counts the starts by dependency engine and worker, with all models as one."""
    workers = report["manifolds"]
    yield counter("engine_worker_starts", "Number of times a worker was started.", starts, "engine", "worker")
    running = {name: float(worker["state"] == "started") for name, worker in workers.items()}
    yield gauge("engine_worker_running", "1 for each running controller worker.", running, "worker")
    for name, metrics_of in _WORKERS.items():
        own = workers.get(name, {}).get("report")
        if own is not None:
            yield from metrics_of(own)


def _health(health: Report) -> Iterator[Metric]:
    yield gauge("workers_failing", "Workers that keep failing, plus plugins that are not in use.", health["failing"])
    what = "Models without a responsible controller."
    yield gauge("models_without_holder", what, health["models-without-holder"])


def _addresses(setter: Report) -> Iterator[Metric]:
    without = "Controllers without an address"
    yield gauge("api_address_fallbacks", f"{without} in the management space.", len(setter["fallbacks"]))
    yield gauge("api_address_skipped", f"{without} that other machines can dial.", len(setter["skipped"]))


def _api(server: Report) -> Iterator[Metric]:
    if not server["served"]:
        return
    connections = {"yes": server["connections"], "no": server["not-logged-in"]}
    yield gauge("api_connections", "Open API connections.", connections, "logged_in")
    yield gauge("api_agents", "Agents connected to this controller.", server["agents"])
    what = "Connections that closed before their first request."
    yield counter("api_connections_refused", what, server["refused"], "why")
    failed = {"denied": server["failed-logins"], "held-back": server["failed-logins-held-back"]}
    yield counter("api_logins_failed", "Failed logins.", failed, "how")


def _agents(census: Report) -> Iterator[Metric]:
    counts = {(model, state): count for model, states in census["agents"].items() for state, count in states.items()}
    yield gauge("agents", "Machine agents, by presence.", counts, "model", "state")


def _leases(manager: Report) -> Iterator[Metric]:
    counted: Counter[str] = Counter(manager["counters"])
    yield gauge("lease_held", "Leases held by this controller.", manager["held"])
    yield gauge("lease_waiting", "Workers on this controller that are waiting for a lease.", manager["waiting"])
    claims = {"granted": counted["claims"], "denied": counted["denied"]}
    yield counter("lease_claims", "Claims for leases that this controller did not hold.", claims, "result")
    yield counter("lease_extensions", "Claims for leases that this controller already held.", counted["extensions"])
    renewals = {"done": counted["renewals"], "failed": counted["failed-renewals"]}
    yield counter("lease_renewals", "Attempts to renew this controller's leases.", renewals, "result")
    late = "Renewals that were late but completed before the lease expired."
    yield counter("lease_late_renewals", late, counted["late-renewals"])
    yield counter("lease_revocations", "Leases released voluntarily.", counted["given-up"])
    yield counter("lease_losses", "Leases lost, by reason.", manager["losses"], "reason")
    yield counter("lease_lookups", "Queries for changed leases.", manager["lookups"], "result")
    if "least-seconds-left" in manager:
        left = "Shortest time remaining on a lease at renewal."
        yield gauge("lease_least_seconds_left", left, manager["least-seconds-left"])
    takeovers = manager["take-overs"]
    yield HistogramMetricFamily(
        "ha_controller_lease_takeover_seconds",
        "Time from the last observed change to another controller's lease until this controller acquired it.",
        buckets=[*takeovers["within"].items(), ("+Inf", takeovers["count"])],
        sum_value=takeovers["total-seconds"],
    )


def _machines(models: Report) -> Iterator[Metric]:
    """Yield the metrics of the models that this controller provisions. After a take-over, counters start again at 0."""
    found = {m["name"]: m["manifolds"].get("compute-provisioner", {}).get("report") for m in models["models"].values()}
    reports = {model: report for model, report in found.items() if report is not None}
    if not reports:
        return

    def counted(words: Mapping[str, str]) -> Values:
        """Return counters by model and result. `words` maps each result label to a counter in the model's report."""
        return {(model, result): r["counters"][word] for model, r in reports.items() for result, word in words.items()}

    states = {(model, state): count for model, r in reports.items() for state, count in r["machines"].items()}
    yield gauge("machines", "Machines, by state.", states, "model", "state")
    starts = counted({"started": "started", "adopted": "adopted", "failed": "failed-starts"})
    yield counter("machine_starts", "Requests to start a machine's instance, by result.", starts, "model", "result")
    stops = counted({"stopped": "stopped", "failed": "failed-stops"})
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
