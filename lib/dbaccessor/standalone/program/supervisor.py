"""Supervises a member from its program: finds or starts the process, restarts it after a crash, and relays its log.

The open connection is what makes the program a client. The kernel closes it when the program dies, so the member
notices.
"""

from __future__ import annotations

import contextlib
import logging
import os
import socket
import threading
import time
import weakref
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from dbaccessor import __version__, errors
from dbaccessor.client.sync import loop_thread
from dbaccessor.dqlite import udf_loader
from dbaccessor.standalone import member_client, sockets
from dbaccessor.standalone.member_client import ask as ask
from dbaccessor.standalone.messages import Ending, Goodbye, Hello, Log, Message, ShutdownPolicy, State
from dbaccessor.standalone.program import launching
from dbaccessor.standalone.settings import Settings, pack
from dbaccessor.state import directory_lock, socket_codec
from dbaccessor.support import background_logs, fork_hooks

log = logging.getLogger(__name__)

_PAUSE_SECONDS: Final = 0.1
_MAX_PAUSE_SECONDS: Final = 5.0
# The back-off is reset once a member has run for this long.
_STEADY_SECONDS: Final = 10.0
_STOP_SECONDS: Final = 45.0
_REAP_SECONDS: Final = 3.0
_CODE: Final = f"{__version__} {Path(__file__).resolve().parents[2]}"


class Supervisor:
    """Keeps a member running until `leave` is called. The constructor raises Refused if it cannot start a process."""

    def __init__(self, settings: Settings, state_dir: Path) -> None:
        self.failure: errors.DbAccessorError | None = None
        """Why the most recent member could not start. None once a member is listening."""
        self.trouble = ""
        """Why the most recent member exited. Empty once a member is ready."""
        self._settings = settings
        self._state_dir = state_dir
        self._pid = os.getpid()
        self._state = State()
        self._hello = self._new_hello()
        self._member_pid: int | None = None  # Known only if this program has started the member.
        self._afterwards: ShutdownPolicy | None = None
        self._leaving = threading.Event()
        self._send_lock = threading.Lock()
        self._stream = self._attach()
        self._thread = threading.Thread(target=self._supervise, name="dbaccessor-keeper", daemon=True)
        self._thread.start()

    def is_prepared(self) -> bool:
        """Return whether the member has its port, and has loaded the SQL functions that this program now needs."""
        if udf_loader.wanted() != self._hello.functions:
            self._hello = self._new_hello()
            self._send(self._hello)
        return self._state.listens and not self.lacks_functions()

    def lacks_functions(self) -> bool:
        """Return whether a running member has yet to load a framework that this program has recently imported."""
        state = self._state
        return self._stream is not None and state.listens and not set(self._hello.functions) <= set(state.functions)

    def waits_for(self) -> str:
        """Return why the member is not serving, or "" if it is serving."""
        return "; ".join(filter(None, (self.trouble, self._state.waits_for)))

    def leave(self, afterwards: ShutdownPolicy) -> None:
        """Stop being a client, and wait until the member has done what `afterwards` says."""
        self._afterwards = afterwards
        self._leaving.set()
        self._send(Goodbye(afterwards))
        self._thread.join(_STOP_SECONDS)

    def _new_hello(self) -> Hello:
        wants_debug = logging.getLogger("dbaccessor").isEnabledFor(logging.DEBUG)
        return Hello(pack(self._settings), _CODE, udf_loader.wanted(), wants_debug)

    def _send(self, message: Message) -> None:
        with self._send_lock, contextlib.suppress(OSError):
            if (stream := self._stream) is not None:
                socket_codec.send_line(stream, message)

    def _attach(self) -> socket.socket | None:
        """Connect to the member, starting it if necessary. Return None if another process has the directory."""
        self._member_pid = None
        with _fork_guard.lock:
            stream = _fork_guard.withhold(socket.socket(socket.AF_UNIX))
        if sockets.connect(self._state_dir, stream):
            return stream
        stream.close()
        with contextlib.suppress(OSError):  # The launcher will report the error.
            if any(directory_lock.is_owned(self._state_dir, name) for name in (sockets.LOCK, sockets.SERVE_LOCK)):
                # The directory's owner may have no socket for clients, so let the client try its port.
                self._state = State(listens=True)
                return None
        self._state = State()
        with _fork_guard.lock:
            stream, member_end = map(_fork_guard.withhold, socket.socketpair())
        try:
            member_end.setblocking(True)
            self._member_pid = launching.launch(
                self._settings, self._state_dir, member_end, _fork_guard.launching(member_end)
            )
        finally:
            member_end.close()
            if self._member_pid is None:
                stream.close()
        return None if self._member_pid is None else stream

    @background_logs.deferred()
    def _supervise(self) -> None:
        pause = _PAUSE_SECONDS
        while True:
            start_time = time.monotonic()
            if (stream := self._stream) is not None:
                self._handle_connection(stream)
            if not self.trouble or time.monotonic() - start_time > _STEADY_SECONDS:
                pause = _PAUSE_SECONDS
            if self._leaving.wait(pause):
                return
            loop_thread.stay_in(self._pid)
            try:
                self._stream = self._attach()
            except (errors.Refused, OSError) as error:
                self._record_exit(str(error), errors.Refused(str(error)))
            else:
                if self._stream is None:  # Waiting for another process is not a failure, so don't back off.
                    pause = _PAUSE_SECONDS
                    continue
            pause = min(2 * pause, _MAX_PAUSE_SECONDS)

    def _handle_connection(self, stream: socket.socket) -> None:
        """Act as the member's client until the connection closes."""
        ending = None
        has_responded = False
        self._state = State()
        with stream:
            stream.settimeout(None)
            self._send(self._hello)
            if self._afterwards is not None:
                self._send(Goodbye(self._afterwards))
            for message in member_client.receive(stream):
                has_responded = True
                match message:
                    case Log(name, level, text):
                        _relay(name, level, text)
                    case State():
                        self.failure = None if message.listens else self.failure
                        self.trouble = "" if message.is_ready else self.trouble
                        self._state = message
                    case Ending():
                        ending = message
            self._state = State()
            self._stream = None
        loop_thread.stay_in(self._pid)
        if ending is None and self._leaving.is_set():
            return
        if ending is not None:
            if failure := ending.failure():
                self._record_exit(str(failure), failure)
        elif (
            (stderr_tail := launching.last_words(self._state_dir))
            and not has_responded
            and self._member_pid is not None
        ):
            self._record_exit(stderr_tail, errors.Refused(f"the member cannot start: {stderr_tail}"))
        elif has_responded or self._member_pid is not None:
            self._record_exit(stderr_tail or "it was killed, possibly because the system ran out of memory", None)
        self._reap()

    def _record_exit(self, reason: str, failure: errors.DbAccessorError | None) -> None:
        trouble = f"the member in {self._state_dir} has exited: {reason}"
        if trouble != self.trouble:
            log.error("%s", trouble)
        self.trouble = trouble
        self.failure = failure

    def _reap(self) -> None:
        """Reap the member if it is our child, as when a container's first process has inherited it as an orphan."""
        deadline = time.monotonic() + _REAP_SECONDS
        with contextlib.suppress(ChildProcessError):
            while self._member_pid and not os.waitpid(self._member_pid, os.WNOHANG)[0] and time.monotonic() < deadline:
                time.sleep(_PAUSE_SECONDS / 10)


def stop_if_unused(state_dir: Path) -> None:
    """Stop a member that is only waiting for its program's next worker, and wait until it releases the directory."""
    for _ in member_client.tell(state_dir, Goodbye("stop"), _STOP_SECONDS):
        pass


def _relay(name: str, level: int, text: str) -> None:
    background_logs.watch(logging.getLogger(name)).log(level, "%s", text)


class _ForkGuard:
    """Closes the member connections in a forked child, which only becomes a client by opening its own."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self._streams: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        os.register_at_fork(before=lambda: self.lock.acquire(), after_in_parent=lambda: self.lock.release())
        fork_hooks.HOOKS.register(self._close)

    def withhold(self, stream: socket.socket) -> socket.socket:
        self._streams.add(stream)
        return stream

    @contextlib.contextmanager
    def launching(self, passed: socket.socket) -> Iterator[None]:
        """Block other threads from forking, and let the launcher inherit `passed` (gevent's subprocess does fork)."""
        with self.lock:
            self._streams.discard(passed)
            try:
                yield
            finally:
                passed.close()

    def _close(self) -> None:
        self.lock = threading.RLock()
        for stream in list(self._streams):
            stream.close()


_fork_guard = _ForkGuard()
