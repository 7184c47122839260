"""The thread that builds the replica, keeps it up to date, and offers it to the programs of this machine.

The replica is only a cache, and must never harm the node. After any failure, and when disk space or file descriptors
become scarce, the applier deletes the replica. It builds a new one after a pause, and reads go to the leader meanwhile.
"""

from __future__ import annotations

import contextlib
import logging
import resource
import secrets
import shutil
import sqlite3
import threading
import time
from pathlib import Path
from typing import Final

from dbaccessor.client.local_reads import shared_state
from dbaccessor.client.local_reads.shared_state import Offer
from dbaccessor.dqlite.raft import snapshot_file
from dbaccessor.dqlite.raft.file_format import Listing
from dbaccessor.member.replica import waiting_requests
from dbaccessor.member.replica.log_tail import Gap
from dbaccessor.member.replica.offer_server import OfferServer, ReaderMessage
from dbaccessor.member.replica.replica import Replica
from dbaccessor.member.replica.waiting_requests import WaitingRequests
from dbaccessor.member.replica.wal_file import WalFile
from dbaccessor.network.raft_terms import Terms
from dbaccessor.state import store
from dbaccessor.state.identity import Identity

log = logging.getLogger("dbaccessor.localreads.keeper")  # The manual names the parent logger.

BUILDING: Final = "the replica is being built"
# If no reader asks for newer entries, the replica advances at this interval. A page that changes many times in one
# interval is then written only once.
_TICK_SECONDS: Final = 0.5
# This much disk space must stay free for the node, plus the size of all databases for the node's next snapshot.
MIN_FREE_BYTES: Final = 256 << 20
# A build needs this much extra, so that a nearly full disk does not force out the new replica immediately.
_BUILD_MARGIN_BYTES: Final = MIN_FREE_BYTES // 4
# Between ticks, this much may be written without checking the free disk space again.
_UNCHECKED_BYTES: Final = 4 << 20
# While a program keeps a cursor open, the write-ahead log cannot be emptied. If it grows beyond this size, and beyond
# twice the size of all databases, the replica is rebuilt. The cursor keeps the old files, which then stop growing.
MAX_WAL_BYTES: Final = 512 << 20
# A database takes six file descriptors. Three quarters of the process's limit must remain for the node and the proxy.
_FILE_LIMIT_PER_DATABASE: Final = 6 * 4
# A failed attempt is followed by a pause. The next attempt starts no sooner than _PAUSE_FACTOR times the failed
# attempt's CPU time after that attempt began, so a replica that keeps failing uses at most a fifth of a core.
_MIN_PAUSE_SECONDS: Final = 1.0
_PAUSE_FACTOR: Final = 5
_MAX_COUNTED_CPU_SECONDS: Final = 60.0


class _Obstacle(Exception):
    """The replica must be deleted, but can be rebuilt later. The message is shown in the member's status."""


class Applier:
    """Maintains the replica for one run of the member's node. The constructor starts the thread; `stop` ends it.

    `terms` is what the member's proxy has learned from the Raft messages of that run. `reason` explains why no replica
    is offered, and is "" while one is.
    """

    def __init__(self, state_dir: Path, identity: Identity, terms: Terms) -> None:
        self.reason = BUILDING
        self.terms = terms
        self._identity = identity
        self._raft_dir = state_dir / store.DATA
        self._home = state_dir / shared_state.FOLDER
        # These two survive a failed replica, so that the next attempt fails before it has written much.
        self._size_bytes = 0
        self._database_count = 0
        self._allowance_bytes = 0  # How much may still be written before the next disk space check.
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="dbaccessor-replica", daemon=True)
        self._thread.start()

    @property
    def is_stopping(self) -> bool:
        """Return whether the thread has died, or will exit because `stop` was called, even if that call timed out."""
        return self._stopping.is_set() or not self._thread.is_alive()

    def stop(self, timeout_seconds: float) -> bool:
        """Ask the thread to delete the replica and exit. Return whether it did so in time."""
        self._stopping.set()
        self._thread.join(timeout_seconds)
        return not self._thread.is_alive()

    def _run(self) -> None:
        while not self._stopping.is_set():
            began_at = time.monotonic()
            cpu_seconds_before = time.thread_time()
            self._build_and_serve()
            cpu_seconds = min(time.thread_time() - cpu_seconds_before, _MAX_COUNTED_CPU_SECONDS)
            next_attempt_at = began_at + _PAUSE_FACTOR * cpu_seconds
            self._stopping.wait(max(_MIN_PAUSE_SECONDS, next_attempt_at - time.monotonic()))

    def _build_and_serve(self) -> None:
        """Build a replica, and serve it until something fails. Then update `reason`, and delete the replica."""
        # Each replica gets a new directory, so a program with an old Offer cannot open a file that is being built.
        directory = self._home / secrets.token_hex(8)
        replica = Replica(self._raft_dir, directory, self.terms.recent_entries, before_write=self._check_write)
        try:
            self.terms.recent_entries.is_wanted = True
            self._build(replica)
            while True:
                self._serve_until_members_change(replica)
        except Gap:
            self.reason = BUILDING
        except _Obstacle as obstacle:
            self.reason = str(obstacle)
        except Exception as error:  # noqa: BLE001  # The member must go on without its replica.
            self._report_failure(error)
        finally:
            self.terms.recent_entries.is_wanted = False
            replica.discard()
            shutil.rmtree(self._home, ignore_errors=True)

    def _report_failure(self, error: Exception) -> None:
        reason = f"the replica in {self._home} has failed: {error}"
        if reason == self.reason:
            return
        self.reason = reason
        if isinstance(error, OSError | ValueError | sqlite3.Error):
            log.info("%s", reason)
        else:
            log.error("%s", reason, exc_info=error)

    def _build(self, replica: Replica) -> None:
        """Fill a new replica from the newest snapshot, and apply the log until the replica has caught up."""
        shutil.rmtree(self._home, ignore_errors=True)
        _, _, _, snapshot_name = Listing.of(self._raft_dir).snapshot
        if snapshot_name:
            self._size_bytes = max(self._size_bytes, snapshot_file.state_bytes(self._raft_dir / snapshot_name))
        self._check_write(self._size_bytes + _BUILD_MARGIN_BYTES, self._database_count)
        self._home.mkdir(mode=0o700, exist_ok=True)
        replica.load_snapshot()
        while True:
            term, commit_index = self.terms.indexes.committed
            replica.advance(term, commit_index)
            # The commit index is 0 until the proxy has seen a leader's message.
            if commit_index > 0 and replica.position >= commit_index:
                return
            self._stopping.wait(_TICK_SECONDS)

    def _check_write(self, more_bytes: int, database_count: int) -> None:
        """Raise _Obstacle if the node has stopped, or if there is no room for this many more bytes or databases."""
        # Once the node has stopped, its directory may get the log of another epoch.
        if self._stopping.is_set() or self.terms.report is None:
            raise _Obstacle("the node has stopped, or its Raft messages cannot be read")
        # A call with 0 bytes always does a full check. It comes from a tick, or follows the unpacking of a snapshot.
        if 0 < more_bytes <= self._allowance_bytes and database_count <= self._database_count:
            self._allowance_bytes -= more_bytes
        else:
            self._check_resources(more_bytes, database_count)

    def _check_resources(self, more_bytes: int, database_count: int) -> None:
        """Check that there are enough disk space and file descriptors for this write. Raises _Obstacle."""
        self._database_count = max(self._database_count, database_count)
        limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        if self._database_count * _FILE_LIMIT_PER_DATABASE > limit:
            raise _Obstacle(f"the member's limit of {limit} open files is too low for its databases: raise `ulimit -n`")
        needed_bytes = MIN_FREE_BYTES + self._size_bytes + more_bytes
        spare_bytes = shutil.disk_usage(self._raft_dir).free - needed_bytes
        self._allowance_bytes = min(spare_bytes, _UNCHECKED_BYTES)
        if spare_bytes < 0:
            raise _Obstacle(f"the disk that holds {self._home.parent} has less than {needed_bytes >> 20} MiB free")

    def _serve_until_members_change(self, replica: Replica) -> None:
        """Offer the replica and serve requests. An Offer lists the voters, so it is valid only until they change."""
        members_index = replica.members_index
        with contextlib.closing(OfferServer(self._home, self._make_offer(replica))) as server:
            self.terms.watch(server.shared.show_term)
            server.shared.position = replica.position
            self.reason = ""
            next_tick_at = 0.0
            waiting = WaitingRequests()
            while True:
                target = waiting.oldest_target()
                timeout_seconds = next_tick_at - time.monotonic() if target is None else waiting_requests.RETRY_SECONDS
                request = server.receive(timeout_seconds)
                if request is not None:
                    target = _handle_request(request, server=server, replica=replica, waiting=waiting) or target
                if target is not None:
                    replica.advance(*target)
                if time.monotonic() >= next_tick_at:
                    self._tick(replica)
                    next_tick_at = time.monotonic() + _TICK_SECONDS
                # A program must never see a position beyond a change to the voters in its Offer.
                if replica.members_index != members_index:
                    return
                server.shared.position = replica.position
                for due_request in waiting.take_due(replica.position, now=time.monotonic()):
                    server.answer(due_request, is_yes=True)
                replica.checkpoint()  # This comes last, so that the program does not wait for it.

    def _make_offer(self, replica: Replica) -> Offer:
        return Offer(
            folder=replica.folder.name,
            cluster_uuid=self._identity.cluster_uuid,
            epoch=self._identity.epoch,
            name=self._identity.name,
            voters=replica.voters,
        )

    def _tick(self, replica: Replica) -> None:
        """Apply what has been committed since the last tick. Raises _Obstacle if the replica must be rebuilt."""
        self._size_bytes = replica.size_bytes
        self._check_write(0, self._database_count)
        term, commit_index = self.terms.indexes.committed
        replica.advance(term, commit_index)
        files = replica.files.values()
        has_socket = (self._home / shared_state.SOCKET).exists()
        if not has_socket or not all(_is_intact(file) for file in files):
            raise _Obstacle(BUILDING)
        replica.checkpoint()
        max_wal_bytes = max(MAX_WAL_BYTES, 2 * self._size_bytes)
        if any(file.wal_bytes > max_wal_bytes for file in files):
            raise _Obstacle(BUILDING)


def _handle_request(
    request: ReaderMessage, *, server: OfferServer, replica: Replica, waiting: WaitingRequests
) -> tuple[int, int] | None:
    """Queue a request to advance, and return its term and index. Respond to any other request immediately."""
    if request.data.startswith(shared_state.CHECK_MARK):
        database = request.data.removeprefix(shared_state.CHECK_MARK).decode(errors="replace")
        file = replica.files.get(database)
        server.answer(request, is_yes=file is not None and _is_intact(file))
        return None
    if len(request.data) != shared_state.ADVANCE.size:
        server.answer(request, is_yes=True)
        return None
    _, term, index = shared_state.ADVANCE.unpack(request.data)
    waiting.add(request, term=term, index=index, now=time.monotonic())
    return term, index


def _is_intact(file: WalFile) -> bool:
    """Return False if one of a database's files was deleted or replaced. Raises OSError if one was overwritten."""
    if not file.is_in_place():
        return False
    file.check_unchanged()
    return True
