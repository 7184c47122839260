"""Lists everything that a status document reports, for its `problems` and for the status commands. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from dbaccessor.member.policy import remedies, tentative_epoch
from dbaccessor.problems import status_line
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.status import Cluster, Status
from dbaccessor.support import natural_order, write_locks


def collect(status: Status, *, has_hactl: bool) -> list[Problem]:
    """Return the document's problems, the most serious first."""
    # The cluster's problem and the state's reason often repeat a wait.
    distinct: dict[str, Problem] = {}
    for problem in filter(None, _find(status, has_hactl=has_hactl)):
        distinct.setdefault(problem.text, problem)
    return status_line.order(distinct.values())


def _find(status: Status, *, has_hactl: bool) -> Iterator[Problem | None]:
    cluster = status.cluster or Cluster()
    conf = status.conf
    workers = status.workers
    yield from cluster.problems
    yield from (wait.problem for wait in status.waits)
    if status.reason and not status.serves:  # While serving, `reason` names the leader, not a problem.
        yield Code.STATE(detail=status.reason)
    if workers.problem and all(p.parameters.get("detail") != workers.problem for p in cluster.problems):
        yield Code.WORKER_FAILING(detail=workers.problem)
    if status.nearly_full:
        yield remedies.nearly_full(status.nearly_full)
    for name in status.being_replaced:
        yield Code.BEING_REPLACED(database=name, is_charm=has_hactl)
    for lock in status.write_locks:
        holder = write_locks.describe_holder(lock, "controller" if has_hactl else "member")
        yield Code.WRITE_LOCK_HELD(database=lock.database, seconds=lock.seconds, holder=holder)
    if workers.note:
        yield Code.WORKER_NOTE(detail=workers.note)
    if conf.problem:
        yield Code.CONF_REJECTED(detail=conf.problem)
    # An epoch that has not been announced yet has not dropped any members.
    dropped = () if any(wait.for_ == tentative_epoch.TOPIC for wait in status.waits) else cluster.dropped
    if listed := [i for i in dropped if i in conf.db_bind_addresses]:
        yield Code.DROPPED_LISTED(ids=", ".join(listed))
    if unlisted := [i for i in dropped if i not in listed]:
        yield Code.DROPPED_UNLISTED(
            ids=", ".join(unlisted), sql_ids=has_hactl and ", ".join(f"'{i}'" for i in unlisted)
        )
    if conf.db_unresolved:
        yield Code.UNRESOLVED_MEMBERS(ids=", ".join(natural_order.sort(conf.db_unresolved)))
    yield from (Code.ADDRESS_NOTE(detail=note) for note in status.address_notes)
    yield remedies.fallback_sqlite(status.sqlite_version)
