"""Converts the counts of `dbaccessor.client.instruments` into metrics for Prometheus."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric

from dbaccessor.client.instruments import Namespace

# The metrics that have one number for each namespace. The last column is the attribute of Namespace with that number.
_NUMBERS: tuple[tuple[type[GaugeMetricFamily | CounterMetricFamily], str, str, str], ...] = (
    (GaugeMetricFamily, "juju_db_requests_total", "Requests that are under way.", "active"),
    (CounterMetricFamily, "juju_db_success", "Requests that ended well.", "success"),
    (CounterMetricFamily, "juju_db_txn_requests", "Attempts at transactions and reads, retries included.", "attempts"),
    (CounterMetricFamily, "juju_db_txn_retries", "Attempts that were not the first.", "retries"),
    (GaugeMetricFamily, "ha_controller_db_queue_length", "Transactions that wait for their turn here.", "queue"),
    (CounterMetricFamily, "ha_controller_db_connections", "Connections to a leader that were opened.", "connections"),
)


def families(namespaces: Mapping[str, Namespace]) -> Iterator[Metric]:
    """Yield the six database metrics that Juju defines, and our own. Each has the label "namespace"."""
    for kind, name, what, field in _NUMBERS:
        family = kind(name, what, labels=["namespace"])
        for namespace, space in namespaces.items():
            family.add_metric([namespace], getattr(space, field))
        yield family
    durations = HistogramMetricFamily(
        "juju_db_duration_seconds", "How long requests took, retries included.", labels=["namespace", "result"]
    )
    ended = CounterMetricFamily("juju_db_errors", "Requests that ended in an error.", labels=["namespace", "error"])
    for namespace, space in namespaces.items():
        for result, taken in (("success", space.succeeded), ("error", space.failed)):
            durations.add_metric([namespace, result], taken.buckets(), taken.seconds)
        for label, count in space.errors.items():
            ended.add_metric([namespace, label], count)
    yield durations
    yield ended
