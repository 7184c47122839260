"""Finds out which programs have held a write lock for long.

The leader's engine knows the socket of each holder, and the proxy knows the client for which it opened that socket. A
job shares the connections of its controller, so only that controller can name it. Both publish what they know in their
Answers, which every member polls anyway. A holder is never asked, so it may be frozen.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from dbaccessor.dqlite.engine_guards import HeldLock
from dbaccessor.dqlite.protocol import slow_log
from dbaccessor.network.handshake import Hello
from dbaccessor.network.tls import grants
from dbaccessor.network.tls.tls_contexts import Keyring, Peer
from dbaccessor.state.identity import controller_of
from dbaccessor.support import write_locks
from dbaccessor.support.write_locks import MAX_REPORTED, MIN_REPORTED_SECONDS, Origin, WriteLock

# A job's controller reports its transaction this much earlier, so that the lock never appears without the job's name.
_HEAD_START_SECONDS = 2


def of_client(ip: str, hello: Hello, peer: Peer | None, keyring: Keyring | None) -> WriteLock:
    """Return what is known about a client, as a lock without a database."""
    member = hello.controller_id
    application = ""
    origin = hello.origin or Origin()
    if peer is not None and isinstance(peer.access, grants.Grant):
        database = peer.access.database
        owners = {} if keyring is None else grants.read_owners(keyring.directory)
        application = owners.get(database, database)
        member = ""
    elif hello.program is not None and (peer is None or peer.access is None):
        member = controller_of(hello.program.member)
    return WriteLock(
        database="",
        seconds=0,
        address=ip,
        member=write_locks.plain_name(member),
        application=application,
        **msgspec.structs.asdict(origin.sanitized()),
    )


def of_this_process(member: str) -> WriteLock:
    """Like `of_client`, for the member's own connections, which bypass the proxy."""
    return WriteLock(database="", seconds=0, member=member, **msgspec.structs.asdict(write_locks.own_origin()))


def longest(locks: Iterable[HeldLock]) -> list[HeldLock]:
    """Return the locks to report, oldest first."""
    long_locks = (lock for lock in locks if lock.seconds >= MIN_REPORTED_SECONDS)
    return sorted(long_locks, key=lambda lock: -lock.seconds)[:MAX_REPORTED]


def of_jobs() -> tuple[WriteLock, ...]:
    """Return the locks that this process holds for jobs, oldest first. Any thread may call this."""
    transactions = sorted(slow_log.job_transactions.copy(), key=lambda transaction: -transaction.seconds)
    return tuple(
        WriteLock(database=transaction.database, seconds=int(transaction.seconds), job=job.name, pid=job.pid)
        for transaction in transactions[:MAX_REPORTED]
        if (job := transaction.job) is not None and transaction.seconds >= MIN_REPORTED_SECONDS - _HEAD_START_SECONDS
    )
