"""Collects the write locks for the status document. `dbaccessor.member.proxy.lock_holders` describes their sources."""

from __future__ import annotations

import msgspec

from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.proxy.revocation import Admitted
from dbaccessor.support.write_locks import WriteLock


def collect(view: ClusterView, admitted: Admitted) -> list[WriteLock]:
    """Return the leader's long-held locks, with the job for which a member holds each."""
    own = admitted.add_locks(view.own)
    leader = own if view.leading else view.leader_answer
    if leader is None:
        return []
    answers = (own, *view.answers.values())
    jobs = {(answer.controller_id, lock.database): lock for answer in answers for lock in answer.job_locks}
    return [_with_job(lock, jobs.get((lock.member, lock.database))) for lock in leader.write_locks]


def _with_job(lock: WriteLock, job_lock: WriteLock | None) -> WriteLock:
    return lock if job_lock is None else msgspec.structs.replace(lock, program="", job=job_lock.job, pid=job_lock.pid)
