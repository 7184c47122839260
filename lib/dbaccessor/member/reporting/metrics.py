"""Collects the metrics of one worker for Prometheus: its databases' requests, its Actions, and refused callers.

`state_of` converts the status document (roles, members, epoch, …) on each scrape, so no state is stored twice.
docs/reference/metrics.md lists every metric. Names that begin with `juju_` have the same meaning as in Juju.
"""

from __future__ import annotations

import datetime
import itertools
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from prometheus_client.exposition import CONTENT_TYPE_PLAIN_0_0_4, generate_latest
from prometheus_client.metrics_core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    InfoMetricFamily,
    Metric,
    SummaryMetricFamily,
)
from prometheus_client.process_collector import ProcessCollector

from dbaccessor.client.instruments import Namespace
from dbaccessor.dqlite.database_load import BUCKET_SECONDS, Load
from dbaccessor.problems.catalogue import Code
from dbaccessor.state.backup_times import BackupTimes
from dbaccessor.status import Cluster, DatabaseSize, Status
from dbaccessor.support.sanitize import plain

CONTENT_TYPE = CONTENT_TYPE_PLAIN_0_0_4

_STATES = ("waiting", "starting", "bootstrapping", "joining", "serving", "reconfiguring", "leaving", "stopped")
_ROLES = ("voter", "stand-by", "spare")
_ACTIONS = ("bootstrap", "start", "join", "reconfigure", "put-aside", "supersede", "forget", "inquire")

# The metrics with one value per namespace. The last column is the Namespace attribute that holds the value.
_DATABASE_NUMBERS: tuple[tuple[type[GaugeMetricFamily | CounterMetricFamily], str, str, str], ...] = (
    (GaugeMetricFamily, "juju_db_requests_total", "Requests in progress.", "active"),
    (CounterMetricFamily, "juju_db_success", "Requests that succeeded.", "success"),
    (CounterMetricFamily, "juju_db_txn_requests", "Transaction and read attempts, including retries.", "attempts"),
    (CounterMetricFamily, "juju_db_txn_retries", "Retried attempts.", "retries"),
    (GaugeMetricFamily, "ha_controller_db_queue_length", "Transactions queued on this member.", "queue"),
    (CounterMetricFamily, "ha_controller_db_connections", "Connections opened to a leader.", "connections"),
)

# A metric's values by label (such as "voter") or by tuple of labels. A metric without labels has a plain number.
type Values = Mapping[Any, float] | float


class Metrics:
    """One worker's counters. The proxy's thread calls `refused`. Call the other methods on the worker's loop."""

    def __init__(
        self,
        database_sizes: Callable[[], Collection[DatabaseSize]] = tuple,
        count_commits: Callable[[], Mapping[str, int]] = dict,
        read_load: Callable[[], Load] = Load,
    ) -> None:
        self._database_sizes = database_sizes
        self._count_commits = count_commits
        self._read_load = read_load
        self.databases: defaultdict[str, Namespace] = defaultdict(Namespace)
        self._actions = Counter({(action, "done"): 0 for action in _ACTIONS})
        self._refused: Counter[str] = Counter()
        self._confirms = Counter({"beside": 0, "after": 0, "unconfirmed": 0})
        self._relieved = Counter({"reader": 0, "handover": 0, "restart": 0})

    @contextmanager
    def action(self, name: str) -> Iterator[None]:
        """Count one Action of the class `name`: as "failed" if the block raises an exception, else as "done"."""
        result = "failed"
        try:
            yield
            result = "done"
        finally:
            self._actions[_to_kebab_case(name), result] += 1

    def refused(self, reason: str) -> None:
        """Count a connection that was refused or closed."""
        self._refused[reason] += 1

    def confirmed(self, result: str) -> None:
        """Count a round in which other voters were asked to confirm reads."""
        self._confirms[result] += 1

    def count_wal_relief(self, how: str) -> None:
        """Count an action taken because a write-ahead log grew too long."""
        self._relieved[how] += 1

    def text(self, status: Status, more: Iterable[Metric] = ()) -> bytes:
        """Render the metrics for Prometheus: the counters, the state that `status` describes, and `more`."""
        refusal_counts = dict(self._refused)  # A copy, because the proxy's thread may add a reason.
        relief_help = "Actions taken because a write-ahead log grew too long."
        confirm_help = "Rounds in which other voters were asked to confirm reads."
        commit_help = "Transactions committed by this node as the leader, by where their statements ran."
        counters = (
            *_database_families(dict(self.databases)),
            *_size_metrics(self._database_sizes()),
            *_load_metrics(self._read_load()),
            counter("db_actions", "Actions that the worker performed on its node.", self._actions, "action", "result"),
            counter("db_connections_refused", "Connections that were refused or closed.", refusal_counts, "reason"),
            counter("db_log_relieved", relief_help, self._relieved, "how"),
            counter("db_confirm_rounds", confirm_help, self._confirms, "result"),
            counter("db_commits", commit_help, self._count_commits(), "path"),
        )
        return generate_latest(_Registry(lambda: _sanitize_labels((*counters, *state_of(status), *more))))


def state_of(status: Status) -> Iterator[Metric]:
    """Convert the status document into metrics. Pure. A value that is None has no metric."""
    version = {
        "controller_id": status.controller_id,
        "version": status.version,
        "dqlite_version": status.dqlite_version,
    }
    yield InfoMetricFamily("ha_controller", "This controller's id and versions.", version)
    yield gauge("dqlite_proven", "Always 1, because a member runs only the engine.", 1)
    yield _enum_gauge("state", "1 for the current state of controllerd.", "state", _STATES, status.state)
    waits = {wait.for_: 1.0 for wait in status.waits}
    yield gauge("waiting", "1 for each condition that controllerd is waiting for.", waits, "topic")
    conf = status.conf
    yield gauge(
        "conf_generation", "Generation of the configuration in use, or 0 if there is none yet.", conf.generation
    )
    problem = int(conf.problem is not None)
    yield gauge("conf_problem", "1 while a newer configuration is being rejected.", problem)
    if (free_bytes := status.disk_free_bytes) is not None:
        yield gauge("disk_free_bytes", "Free space on the database disk.", free_bytes)
    if (expiry := status.certificate_expiry) is not None:
        expires_at = datetime.datetime.fromisoformat(expiry).timestamp()
        yield gauge("certificate_expiry_timestamp_seconds", "Expiry time of the certificate.", expires_at)
    yield from _cluster_metrics(status.cluster)
    yield counter("db_leader_changes", "Number of leader changes.", status.leader_changes)
    if (ready_seconds := status.ready_seconds) is not None:
        yield gauge("db_ready_seconds", "Time that this controller last took to start serving.", ready_seconds)
    if (frames := status.log_frames) is not None:
        yield gauge("db_log_frames", "Frames in the longest write-ahead log, while this node is the leader.", frames)
    lock_seconds = {lock.database: lock.seconds for lock in status.write_locks}
    yield gauge("db_lock_held_seconds", "Age of a write lock that has been held for long.", lock_seconds, "namespace")
    if (handover := status.last_handover) is not None:
        durations = {handover.result: handover.seconds}
        yield gauge("db_last_handover_seconds", "Duration of the last leadership handover.", durations, "result")


def backup_metrics(times: BackupTimes) -> Iterator[Metric]:
    """Yield the times of this machine's last backup and of the next scheduled one, each only if it is known."""
    if times.last is not None:
        help_text = "Time of the last successful backup known to this machine."
        yield gauge("backup_last_timestamp_seconds", help_text, times.last.timestamp())
    if times.due is not None:
        help_text = "Time at which the next scheduled backup is due."
        yield gauge("backup_due_timestamp_seconds", help_text, times.due.timestamp())


def process_metrics() -> Iterable[Metric]:
    """Return the process's memory, CPU time and open files. Only the owner of a process should export them."""
    return ProcessCollector(registry=None).collect()


def _load_metrics(load: Load) -> Iterator[Metric]:
    """Yield six series per database. With a histogram for each, a thousand databases would have too many."""
    labels = ["namespace"]
    commits = SummaryMetricFamily("ha_controller_db_commit_seconds", "Commits and their duration.", labels=labels)
    waits = SummaryMetricFamily("ha_controller_db_lock_wait_seconds", "Waits for the write lock.", labels=labels)
    conflicts = {}
    for name, totals in load.databases.items():
        commits.add_metric([name], totals.commits, totals.commit_seconds)
        waits.add_metric([name], totals.waits, totals.wait_seconds)
        conflicts[name, "lock"] = totals.lock_conflicts
        conflicts[name, "snapshot"] = totals.snapshot_conflicts
    yield commits
    yield waits
    yield counter("db_conflicts", "Writes refused because of another transaction.", conflicts, "namespace", "reason")
    bounds = (*map(str, BUCKET_SECONDS), "+Inf")
    buckets = list(zip(bounds, itertools.accumulate(load.commit_buckets), strict=True))
    help_text = "Duration of the commits in all databases."
    yield HistogramMetricFamily("ha_controller_db_commit_latency_seconds", help_text, buckets, load.commit_seconds)


def _size_metrics(databases: Collection[DatabaseSize]) -> Iterator[Metric]:
    sizes = {database.name: database.size_bytes for database in databases}
    limits = {database.name: database.limit_bytes for database in databases}
    free = {database.name: database.free_bytes for database in databases}
    yield gauge("db_size_bytes", "Space in use in a database.", sizes, "namespace")
    yield gauge("db_free_bytes", "Free pages in a database, which also use memory.", free, "namespace")
    yield gauge("db_size_limit_bytes", "Database size at which writes fail.", limits, "namespace")


def _cluster_metrics(cluster: Cluster | None) -> Iterator[Metric]:
    members = cluster.members if cluster is not None else []
    local_role = next((m.role for m in members if m.here), "")
    leader = cluster.leader if cluster is not None else None
    is_leader = any(m.here and m.leader for m in members)
    role_counts = {role: float(sum(m.role == role for m in members)) for role in _ROLES}
    responding_count = sum(m.answers for m in members)
    margin = cluster.may_lose if cluster is not None and leader is not None else -1
    epoch = cluster.epoch.number if cluster is not None else 0
    dropped_count = len(cluster.dropped) if cluster is not None else 0
    stalled_seconds = cluster.stall.seconds if cluster is not None and cluster.stall is not None else 0
    yield _enum_gauge("db_role", "1 for this node's current role.", "role", _ROLES, local_role)
    yield gauge("db_members", "Cluster members, by role.", role_counts, "role")
    yield gauge("db_members_answering", "Members that are responding to this controller.", responding_count)
    if is_leader:
        answers = {m.controller_id: float(m.answers) for m in members}
        help_text = "Whether each member is responding to the leader. Only the leader reports this metric."
        yield gauge("db_member_answers", help_text, answers, "controller_id")
    yield gauge("db_has_leader", "1 while this node is in contact with a leader.", int(leader is not None))
    yield gauge("db_leading", "1 while this node is the leader.", int(is_leader))
    yield gauge(
        "db_quorum_margin", "Number of voters that can fail without losing the quorum, or -1 if it is lost.", margin
    )
    yield gauge("db_commit_stall_seconds", "How long commits have been stalled, or 0 if they are not.", stalled_seconds)
    is_data_lost = int(cluster is not None and (bool(cluster.data_lost_on) or cluster.has(Code.WRITES_ROLLED_BACK)))
    yield gauge("db_data_lost", "1 while a loss of data has been neither repaired nor accepted.", is_data_lost)
    yield gauge("db_epoch", "Number of forced reconfigurations of the cluster.", epoch)
    yield gauge(
        "db_dropped", "Members dropped by a forced reconfiguration that the cluster has not yet refused.", dropped_count
    )


class _Registry:
    """A minimal Prometheus registry: `generate_latest` needs only `collect`."""

    def __init__(self, collect: Callable[[], Iterable[Metric]]) -> None:
        self.collect = collect


def _sanitize_labels(metrics: Iterable[Metric]) -> Iterator[Metric]:
    """Escape and shorten every label, because users choose the names of databases and plugins."""
    for metric in metrics:
        metric.samples = [s._replace(labels={k: plain(text) for k, text in s.labels.items()}) for s in metric.samples]
        yield metric


def gauge(name: str, what: str, values: Values, *labels: str) -> Metric:
    return _add_samples(GaugeMetricFamily(f"ha_controller_{name}", what, labels=labels), values)


def counter(name: str, what: str, values: Values, *labels: str) -> Metric:
    return _add_samples(CounterMetricFamily(f"ha_controller_{name}", what, labels=labels), values)


def _add_samples(family: CounterMetricFamily | GaugeMetricFamily, values: Values) -> Metric:
    for label_values, value in values.items() if isinstance(values, Mapping) else (((), values),):
        family.add_metric((label_values,) if isinstance(label_values, str) else label_values, value)
    return family


def _enum_gauge(name: str, help_text: str, label: str, choices: Iterable[str], current: str) -> Metric:
    return gauge(name, help_text, {choice: float(choice == current) for choice in choices}, label)


def _to_kebab_case(name: str) -> str:
    return "".join(f"-{letter.lower()}" if letter.isupper() else letter for letter in name).lstrip("-")


def _database_families(namespaces: Mapping[str, Namespace]) -> Iterator[Metric]:
    """Yield the six database metrics that Juju defines, and our own. Each has a "namespace" label."""
    for kind, name, help_text, field in _DATABASE_NUMBERS:
        family = kind(name, help_text, labels=["namespace"])
        for namespace, counts in namespaces.items():
            family.add_metric([namespace], getattr(counts, field))
        yield family
    durations = HistogramMetricFamily(
        "juju_db_duration_seconds", "Request duration, including retries.", labels=["namespace", "result"]
    )
    failures = CounterMetricFamily("juju_db_errors", "Requests that failed.", labels=["namespace", "error"])
    for namespace, counts in namespaces.items():
        for result, histogram in (("success", counts.succeeded), ("error", counts.failed)):
            durations.add_metric([namespace, result], histogram.buckets(), histogram.seconds)
        for label, count in counts.errors.items():
            failures.add_metric([namespace, label], count)
    yield durations
    yield failures
