"""A program's side of its member: finds the process or starts it, starts it again after a crash, and relays its log.

The open connection makes the program a client. The kernel closes it when the program dies, so the member notices.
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
from dbaccessor.client.sync import background_logs, loop_thread
from dbaccessor.dqlite import udf_loader
from dbaccessor.standalone import member_client, sockets
from dbaccessor.standalone.member_client import ask as ask
from dbaccessor.standalone.messages import Afterwards, Ending, Goodbye, Hello, Log, Message, State
from dbaccessor.standalone.program import launching
from dbaccessor.standalone.settings import Settings, pack
from dbaccessor.state import directory_lock, socket_codec

log = logging.getLogger(__name__)

_PAUSE_SECONDS: Final = 0.1
_MAX_PAUSE_SECONDS: Final = 5.0
# A member that has run for this long is started again after the shortest pause.
_STEADY_SECONDS: Final = 10.0
_STOP_SECONDS: Final = 45.0
_REAP_SECONDS: Final = 3.0
_CODE: Final = f"{__version__} {Path(__file__).resolve().parents[2]}"


class Supervisor:
    """Keeps a member running from now until `leave`. The constructor raises Refused if no process can be started."""

    def __init__(self, settings: Settings, state_dir: Path) -> None:
        self.failure: errors.DbAccessorError | None = None
        """Why the latest member could not start. None once a member listens."""
        self.trouble = ""
        """Why the latest member has ended. Empty once a member is ready."""
        self._settings = settings
        self._state_dir = state_dir
        self._pid = os.getpid()
        self._state = State()
        self._hello = self._new_hello()
        self._member_pid: int | None = None  # Known only if this program has started the member.
        self._afterwards: Afterwards | None = None
        self._leaving = threading.Event()
        self._sending = threading.Lock()
        self._stream = self._attach()
        self._thread = threading.Thread(target=self._supervise, name="dbaccessor-keeper", daemon=True)
        self._thread.start()

    def is_prepared(self) -> bool:
        """Return whether the member has its port, and the SQL functions that this program wants by now."""
        if udf_loader.wanted() != self._hello.functions:
            self._hello = self._new_hello()
            self._send(self._hello)
        return self._state.listens and not self.lacks_functions()

    def lacks_functions(self) -> bool:
        """Return whether a running member has yet to load a framework that this program has imported lately."""
        state = self._state
        return self._stream is not None and state.listens and not set(self._hello.functions) <= set(state.functions)

    def waits_for(self) -> str:
        """Return why the member does not serve, "" if it does, or if it is of an earlier version."""
        return "; ".join(filter(None, (self.trouble, self._state.waits_for)))

    def leave(self, afterwards: Afterwards) -> None:
        """Stop being a client, and wait until the member has done what `afterwards` says."""
        self._afterwards = afterwards
        self._leaving.set()
        self._send(Goodbye(afterwards))
        self._thread.join(_STOP_SECONDS)

    def _new_hello(self) -> Hello:
        wants_debug = logging.getLogger("dbaccessor").isEnabledFor(logging.DEBUG)
        return Hello(pack(self._settings), _CODE, udf_loader.wanted(), wants_debug)

    def _send(self, message: Message) -> None:
        with self._sending, contextlib.suppress(OSError):
            if (stream := self._stream) is not None:
                socket_codec.send_line(stream, message)

    def _attach(self) -> socket.socket | None:
        """Return a connection to the member, which may be a new one. None if another process has the directory."""
        self._member_pid = None
        with _forks.lock:
            stream = _forks.withhold(socket.socket(socket.AF_UNIX))
        if sockets.connect(self._state_dir, stream):
            return stream
        stream.close()
        with contextlib.suppress(OSError):  # The launcher reports it.
            if any(directory_lock.is_owned(self._state_dir, name) for name in (sockets.LOCK, sockets.SERVE_LOCK)):
                # A program of version 0.3.0 runs the member in a thread, and has no socket for clients.
                self._state = State(listens=True)
                return None
        self._state = State()
        with _forks.lock:
            stream, its = map(_forks.withhold, socket.socketpair())
        try:
            its.setblocking(True)
            self._member_pid = launching.launch(self._settings, self._state_dir, its, _forks.launching(its))
        finally:
            its.close()
            if self._member_pid is None:
                stream.close()
        return None if self._member_pid is None else stream

    @background_logs.deferred()
    def _supervise(self) -> None:
        pause = _PAUSE_SECONDS
        while True:
            began = time.monotonic()
            if (stream := self._stream) is not None:
                self._follow(stream)
            if not self.trouble or time.monotonic() - began > _STEADY_SECONDS:
                pause = _PAUSE_SECONDS
            if self._leaving.wait(pause):
                return
            loop_thread.stay_in(self._pid)
            try:
                self._stream = self._attach()
            except (errors.Refused, OSError) as error:
                self._record_end(str(error), errors.Refused(str(error)))
            else:
                if self._stream is None:  # Waiting for another process is no failure, so it needs no back-off.
                    pause = _PAUSE_SECONDS
                    continue
            pause = min(2 * pause, _MAX_PAUSE_SECONDS)

    def _follow(self, stream: socket.socket) -> None:
        """Be the member's client until the connection ends."""
        ending = None
        has_spoken = False
        self._state = State()
        with stream:
            stream.settimeout(None)
            self._send(self._hello)
            if self._afterwards is not None:
                self._send(Goodbye(self._afterwards))
            for message in member_client.receive(stream):
                has_spoken = True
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
                self._record_end(str(failure), failure)
        elif (words := launching.last_words(self._state_dir)) and not has_spoken and self._member_pid is not None:
            self._record_end(words, errors.Refused(f"the member cannot start: {words}"))
        elif has_spoken or self._member_pid is not None:
            self._record_end(words or "it was killed, possibly because the system ran out of memory", None)
        self._reap()

    def _record_end(self, reason: str, failure: errors.DbAccessorError | None) -> None:
        trouble = f"the member in {self._state_dir} has exited: {reason}"
        if trouble != self.trouble:
            log.error("%s", trouble)
        self.trouble = trouble
        self.failure = failure

    def _reap(self) -> None:
        """Collect the member's exit status if it is a child: a container's first process inherits every orphan."""
        deadline = time.monotonic() + _REAP_SECONDS
        with contextlib.suppress(ChildProcessError):
            while self._member_pid and not os.waitpid(self._member_pid, os.WNOHANG)[0] and time.monotonic() < deadline:
                time.sleep(_PAUSE_SECONDS / 10)


def stop_if_unused(state_dir: Path) -> None:
    """Stop a member that only waits for its program's next worker, and return when it has released the directory."""
    for _ in member_client.tell(state_dir, Goodbye("stop"), _STOP_SECONDS):
        pass


def _relay(name: str, level: int, text: str) -> None:
    background_logs.watch(logging.getLogger(name)).log(level, "%s", text)


class _Forks:
    """Closes the connections to members in a forked child, which is a client only once it connects by itself."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self._streams: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        os.register_at_fork(
            before=lambda: self.lock.acquire(), after_in_parent=lambda: self.lock.release(), after_in_child=self._close
        )

    def withhold(self, stream: socket.socket) -> socket.socket:
        self._streams.add(stream)
        return stream

    @contextlib.contextmanager
    def launching(self, passed: socket.socket) -> Iterator[None]:
        """Keep other threads from forking, and let the launcher inherit `passed`: gevent's subprocess really forks."""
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


_forks = _Forks()
