"""The clusters that this process uses, each with one client and at most one member, until the process exits."""

from __future__ import annotations

import atexit
import contextlib
import os
import threading
import time

from dbaccessor import errors
from dbaccessor.blocking.client import Client
from dbaccessor.database import retry
from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.wire import Role
from dbaccessor.embedded.member import Member
from dbaccessor.embedded.settings import Settings

_ATTEMPT_SECONDS = 2.0
_PAUSE_SECONDS = 0.1


class Cluster:
    def __init__(self, settings: Settings) -> None:
        connector = settings.connector()
        self.settings = settings
        self.member = Member(settings, settings.directory) if settings.directory and settings.address else None
        self.client = Client(connector)
        self._created: set[str] = set()

    def prepare(self, database: str, wait_seconds: float) -> None:
        """For a member, wait until the cluster serves, and create the database if it is missing.

        This waits only the first time. Raises NotReady with the reasons, and Refused.
        """
        deadline = time.monotonic() + wait_seconds
        while self.member is not None and database not in self._created:
            try:
                self.member.check()
            except Exception:
                self.close()
                raise
            try:
                self.member.require_port(deadline)
                self.client.call(lambda: self._create(database, min(deadline, time.monotonic() + _ATTEMPT_SECONDS)))
            except (*errors.LATER, errors.Indefinite) as error:
                if time.monotonic() + _PAUSE_SECONDS >= deadline:
                    reason = self.member.waits_for() or error
                    raise errors.NotReady(f"the cluster does not serve after {wait_seconds:g} s: {reason}") from error
                time.sleep(_PAUSE_SECONDS)
            else:
                self.member.is_needed = True
                self.member.check()
                self._created.add(database)

    def delete(self, database: str) -> None:
        self._created.discard(database)
        self.client.call(lambda: self.client.databases.delete(database))

    def close(self) -> None:
        """Stop the member, and close the client. Its connections can no longer be used."""
        with _lock:
            if _clusters.get(self.settings) is not self:
                return
            del _clusters[self.settings]
        self.client.close()
        if self.member is not None:
            self.member.stop()

    async def _create(self, database: str, deadline: float) -> None:
        databases = self.client.databases
        try:
            if database in await databases.names(deadline_seconds=retry.left(deadline)):
                return
        except errors.Refused as error:
            raise errors.NotReady(f"the cluster is still being founded: {error}") from error
        # Until then, the loss of the founder's disk would lose acknowledged writes, and no other member would know.
        async with await self.client.connector.to_leader(deadline=deadline) as leader:
            voters = sum(member.role is Role.VOTER for member in await leader.cluster())
        if voters < (wanted := quorum.targets(len(self.settings.members)).voters):
            raise errors.NotReady(f"{voters} of {wanted} voters have joined")
        await databases.create(database, deadline_seconds=retry.left(deadline))


_clusters: dict[Settings, Cluster] = {}
_lock = threading.Lock()


def get(settings: Settings) -> Cluster:
    """Return this process's Cluster for these settings. The first call starts it. Raises Refused and LibraryTooOld."""
    with _lock:
        if settings not in _clusters:
            if settings.address and any(s.address and s.directory == settings.directory for s in _clusters):
                raise errors.Refused(
                    f"this process runs a member in {settings.directory} already, with other arguments"
                )
            _clusters[settings] = Cluster(settings)
        return _clusters[settings]


def close_all() -> None:
    """Stop this process's members, and close its connections. This also happens when the interpreter exits."""
    for cluster in list(_clusters.values()):
        with contextlib.suppress(errors.DbAccessorError):
            cluster.close()


_inherited: list[Cluster] = []


def _forget() -> None:
    """A forked child has none of the threads. It keeps the objects, because closing them would disturb the parent."""
    global _lock
    _lock = threading.Lock()
    _inherited.extend(_clusters.values())
    _clusters.clear()


atexit.register(close_all)
os.register_at_fork(after_in_child=_forget)
