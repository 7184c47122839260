"""The thread that keeps the copy for one run of the member's node, and offers it to the programs of this machine."""

from __future__ import annotations

import contextlib
import logging
import os
import resource
import secrets
import selectors
import shutil
import socket
import sqlite3
import threading
import time
from pathlib import Path
from typing import Final

import msgspec

from dbaccessor.client.local_reads import shared_state
from dbaccessor.client.local_reads.shared_state import Offer, SharedState
from dbaccessor.dqlite.raft import snapshot_file
from dbaccessor.dqlite.raft.file_format import Listing
from dbaccessor.member.replica.log_tail import Gap
from dbaccessor.member.replica.replica import Replica
from dbaccessor.member.replica.wal_file import WalFile
from dbaccessor.network.raft_terms import Terms
from dbaccessor.state import store, unix_sockets
from dbaccessor.state.identity import Identity

log = logging.getLogger("dbaccessor.localreads.keeper")  # The manual names the parent logger.

BUILDING: Final = "the copy is being built"
# Without readers, the copy follows at this interval. So a page that changes all the time is written only once in it.
_TICK_SECONDS: Final = 0.5
# The copy leaves the node this much room, and as much as the databases take, for its next snapshot.
MIN_FREE_BYTES: Final = 256 << 20
# A cursor that stays open keeps a write-ahead log from being emptied. Beyond this size, the cursor keeps the old copy.
MAX_LOG_BYTES: Final = 512 << 20
# A database takes six descriptors. The copy leaves three quarters of the process's limit to the node and the proxy.
_LIMIT_PER_DATABASE: Final = 24
_MIN_PAUSE_SECONDS: Final = 1.0
_PAUSE_FACTOR: Final = 5  # A copy that fails again and again takes at most a fifth of a core.
_MAX_BUILD_SECONDS: Final = 60.0


class _Obstacle(Exception):
    """The copy must be given up for now. The message is the reason."""


class Applier:
    """The thread that applies the log to the replica. It runs from now until `stop`.

    `reason` says why no copy is offered, and is "" while one is.
    """

    def __init__(self, state_dir: Path, identity: Identity, terms: Terms) -> None:
        self.reason = BUILDING
        self.terms = terms
        self._identity = identity
        self._log = state_dir / store.DATA
        self._home = state_dir / shared_state.FOLDER
        self._size_bytes = 0
        self._databases = 0
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="dbaccessor-copy", daemon=True)
        self._thread.start()

    def stop(self, seconds: float) -> bool:
        """Return whether the thread has ended in time, and has deleted the copy."""
        self._stopping.set()
        self._thread.join(seconds)
        return not self._thread.is_alive()

    def _run(self) -> None:
        while not self._stopping.is_set():
            replica = Replica(self._log, self._home / secrets.token_hex(8), self._check)
            began = time.monotonic()
            worked = time.thread_time()
            try:
                self._build(replica)
                while True:
                    self._offer(replica)
            except Gap:
                self.reason = BUILDING
            except _Obstacle as obstacle:
                self.reason = str(obstacle)
            except Exception as error:  # The member must go on without its copy.
                before = self.reason
                self.reason = f"the copy in {self._home} has failed: {error}"
                is_foreseen = isinstance(error, OSError | ValueError | sqlite3.Error)
                if self.reason != before:
                    log.log(logging.INFO if is_foreseen else logging.ERROR, "%s", self.reason, exc_info=not is_foreseen)
            finally:
                replica.discard()
                shutil.rmtree(self._home, ignore_errors=True)
            due = began + _PAUSE_FACTOR * min(time.thread_time() - worked, _MAX_BUILD_SECONDS)
            self._stopping.wait(max(_MIN_PAUSE_SECONDS, due - time.monotonic()))

    def _build(self, replica: Replica) -> None:
        shutil.rmtree(self._home, ignore_errors=True)
        snapshot = Listing.of(self._log).snapshot[3]
        self._size_bytes = max(self._size_bytes, snapshot_file.state_bytes(self._log / snapshot) if snapshot else 0)
        self._check(self._size_bytes + MIN_FREE_BYTES // 4)
        self._home.mkdir(0o700, exist_ok=True)
        replica.load_snapshot()
        while True:
            term, commit = self.terms.indexes.committed
            replica.advance(term, commit)
            if replica.position >= commit > 0:
                return
            self._stopping.wait(_TICK_SECONDS)

    def _check(self, more_bytes: int, databases: int = 0) -> None:
        # Once the node has stopped, its directory may get the log of another epoch.
        if self._stopping.is_set() or self.terms.report is None:
            raise _Obstacle("the node has stopped, or its Raft messages cannot be read")
        self._databases = max(self._databases, databases)  # The node keeps even a deleted database.
        limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        if self._databases * _LIMIT_PER_DATABASE > limit:
            raise _Obstacle(f"the member's limit of {limit} open files is too low for its databases: raise `ulimit -n`")
        needed = MIN_FREE_BYTES + self._size_bytes + more_bytes
        if shutil.disk_usage(self._log).free < needed:
            raise _Obstacle(f"the disk of {self._home.parent} has less than {needed >> 20} MiB free")

    def _offer(self, replica: Replica) -> None:
        """Serve the readers until the members change."""
        identity = self._identity
        changed = replica.changed
        offer = Offer(replica.folder.name, identity.cluster_uuid, identity.epoch, identity.name, replica.voters)
        with contextlib.closing(_OfferServer(self._home, offer)) as server:
            self.terms.watch(server.shared.show_term)
            server.shared.position = replica.position
            self.reason = ""
            tick_at = 0.0
            while True:
                caller, request = server.receive(tick_at - time.monotonic())
                if request[:1] == shared_state.CHECK_MARK:
                    file = replica.files.get(request[1:].decode(errors="replace"))
                    server.answer(caller, file is not None and _is_intact(file))
                    continue
                if len(request) == shared_state.ADVANCE.size:
                    replica.advance(*shared_state.ADVANCE.unpack(request)[1:])
                if time.monotonic() >= tick_at:
                    self._tick(replica)
                    tick_at = time.monotonic() + _TICK_SECONDS
                if replica.changed != changed:
                    return
                server.shared.position = replica.position
                server.answer(caller, True)
                replica.checkpoint()

    def _tick(self, replica: Replica) -> None:
        self._size_bytes = replica.size_bytes
        replica.advance(*self.terms.indexes.committed)
        files = replica.files.values()
        if not (self._home / shared_state.SOCKET).exists() or not all(map(_is_intact, files)):
            raise _Obstacle(BUILDING)
        replica.checkpoint()
        if any(file.log_bytes > max(MAX_LOG_BYTES, 2 * self._size_bytes) for file in files):
            raise _Obstacle(BUILDING)


def _is_intact(file: WalFile) -> bool:
    """Return False if a file is deleted or replaced. Raises OSError if another program has written to one."""
    if not file.is_in_place():
        return False
    file.check_unchanged()
    return True


class _OfferServer:
    """Serves one Offer to the programs of this machine, through a socket and a SharedState."""

    def __init__(self, home: Path, offer: Offer) -> None:
        self._offer = msgspec.json.encode(offer)
        with contextlib.ExitStack() as opened:
            self._descriptor = shared_state.new_descriptor()
            opened.callback(os.close, self._descriptor)
            self.shared = SharedState(self._descriptor)
            self._listener = opened.enter_context(
                unix_sockets.listening(home, shared_state.SOCKET, socket.SOCK_SEQPACKET)
            )
            self._listener.setblocking(False)
            self._events = opened.enter_context(selectors.DefaultSelector())
            self._events.register(self._listener, selectors.EVENT_READ, self._listener)
            self._opened = opened.pop_all()
        self._ready: list[socket.socket] = []

    def close(self) -> None:
        self.shared.position = 0
        for key in self._events.get_map().values():
            key.data.close()
        self._opened.close()

    def receive(self, seconds: float) -> tuple[socket.socket | None, bytes]:
        """Return the next request with its sender, or (None, b"") at the latest after so many seconds."""
        self._ready = self._ready or [key.data for key, _ in self._events.select(seconds)]
        if not self._ready:
            return None, b""
        if (caller := self._ready.pop()) is self._listener:
            caller, _ = self._listener.accept()
            caller.setblocking(False)
            self._events.register(caller, selectors.EVENT_READ, caller)
            with contextlib.suppress(OSError):
                socket.send_fds(caller, [self._offer], [self._descriptor], socket.MSG_NOSIGNAL)
            return None, b""
        with contextlib.suppress(OSError):
            if request := caller.recv(shared_state.MAX_MESSAGE_BYTES):
                return caller, request
        self._events.unregister(caller)
        caller.close()
        return None, b""

    def answer(self, caller: socket.socket | None, is_yes: bool) -> None:
        if caller is not None:
            with contextlib.suppress(OSError):
                caller.send(shared_state.YES if is_yes else shared_state.NO, socket.MSG_NOSIGNAL)
