"""Manages the member's client connections: sends them its state and log records, and decides when to stop.

A member that a program started runs with that program's arguments and code. It stops when no clients are left, or when
all remaining clients want different arguments or code. Those clients then start their own member.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
import socket
import struct
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from dbaccessor.dqlite import udf_loader
from dbaccessor.standalone import messages
from dbaccessor.standalone.messages import Ask, Ending, Goodbye, Hello, Log, Replace, ShutdownPolicy, State
from dbaccessor.standalone.process.log_format import MemberFormatter
from dbaccessor.state.socket_server import Caller
from dbaccessor.support.log_queue import LogQueue

# How long a member waits for the worker that replaces its last client.
LINGER_SECONDS: Final = 10.0
_MAX_PENDING_LOGS: Final = 100
_CREDENTIALS: Final = struct.Struct("iII")


class Clients:
    """The programs that use this member. Use this object only on the member's loop.

    `first_hello` is the Hello that the member was started for, None under `dbaccessor serve`.
    """

    def __init__(
        self, first_hello: Hello | None, state: Callable[[], State], transfer_leadership: Callable[[], Awaitable[None]]
    ) -> None:
        self.must_stop = asyncio.Event()
        self.changed = asyncio.Event()
        """Set when a client connects or disconnects."""
        self._first_hello = first_hello
        self._state = state
        self._transfer_leadership = transfer_leadership
        self._loop = asyncio.get_running_loop()
        self._hellos: dict[Caller, Hello] = {}  # The oldest client is first.
        self._sent_states: dict[Caller, State] = {}
        self._connected: set[Caller] = set()
        self._functions: set[str] = set()
        self._pending_logs = LogQueue[Log](_MAX_PENDING_LOGS)
        self._stop_at = math.inf

    @property
    def is_unused(self) -> bool:
        return self._stop_at < math.inf

    @property
    def is_settled(self) -> bool:
        """Return whether the member is in use, and no client is waiting for it to become ready."""
        return not self.is_unused and all(self._sent_states.get(caller, State()).is_ready for caller in self._hellos)

    async def load(self, frameworks: tuple[str, ...]) -> None:
        for framework in frameworks:
            if framework not in self._functions:
                await asyncio.to_thread(udf_loader.load, framework)
                self._functions.add(framework)

    async def serve(self, caller: Caller, hello: Hello | None = None) -> None:
        """Handle one connection. If the member is stopping, leave it open, so that EOF tells the client of the exit."""
        self._connected.add(caller)
        afterwards: ShutdownPolicy = "linger"
        with contextlib.suppress(OSError, ValueError):
            if hello is not None:
                await self._admit(caller, hello)
            while line := await caller.read_line():
                match messages.decode(line):
                    case Hello() as hello:
                        await self._admit(caller, hello)
                    case Goodbye(afterwards):
                        break
                    case Replace() if self._first_hello is not None:
                        self.must_stop.set()
                    case Ask():
                        caller.send_line(self._current_state())
        self._hellos.pop(caller, None)
        self._sent_states.pop(caller, None)
        self._update_stop_time()
        if self.is_unused and afterwards == "stop":
            self.must_stop.set()
        elif self.is_unused and afterwards == "yield":
            await self._transfer_leadership()
        if not self.must_stop.is_set():
            self._connected.remove(caller)
            caller.close()

    def make_room(self, _: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Stop immediately if unused, because the caller is a member in another directory that needs this port."""
        peer = writer.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        if self.is_unused and _CREDENTIALS.unpack(peer)[1] in (0, os.geteuid()):
            self.must_stop.set()
        writer.close()

    def tick(self) -> None:
        """Send each client any state change, and stop if the last client has been gone for long enough."""
        if self._loop.time() >= self._stop_at:
            self.must_stop.set()
        if self._hellos and not self.must_stop.is_set():
            self._send_pending_logs()
            state = self._current_state()
            for caller in self._hellos:
                if self._sent_states.get(caller) != state and caller.send_line(state):
                    self._sent_states[caller] = state

    def log(self, entry: Log) -> None:
        """Send the entry to one client, so that a server logs it once. Without a client, keep warnings for later."""
        self._send_pending_logs()
        has_own_log = self._first_hello is None
        if self._send_log(entry) or (has_own_log and not self._hellos):
            return
        if entry.level >= logging.WARNING:
            self._pending_logs.put(entry)
        elif self._hellos:
            self._pending_logs.drop(entry)

    def end(self, ending: Ending) -> None:
        """Announce the exit. A failure is only reported to clients whose arguments match the member's."""
        for caller in self._connected:
            hello = self._hellos.get(caller)
            is_affected = hello is not None and self._first_hello is not None and hello.asks_the_same(self._first_hello)
            caller.send_line(ending if is_affected else Ending())

    async def _admit(self, caller: Caller, hello: Hello) -> None:
        self._hellos[caller] = hello
        self._update_stop_time()
        if hello.wants_debug:
            logging.getLogger("dbaccessor").setLevel(logging.DEBUG)
        self._send_pending_logs()
        await self.load(hello.functions)
        self.tick()

    def _send_log(self, entry: Log) -> bool:
        callers = self._hellos or (self._connected if self.must_stop.is_set() else ())
        return any(caller.send_line(entry) for caller in callers)

    def _send_pending_logs(self) -> None:
        self._pending_logs.report_dropped(lambda message: self._send_log(Log(__name__, logging.WARNING, message)))
        while self._pending_logs and self._send_log(self._pending_logs.first()):
            self._pending_logs.take()

    def _update_stop_time(self) -> None:
        self.changed.set()
        if self._first_hello is None:
            return
        if not self._hellos:
            self._stop_at = min(self._stop_at, self._loop.time() + LINGER_SECONDS)
            return
        self._stop_at = math.inf
        if not any(map(self._first_hello.asks_the_same, self._hellos.values())):
            self.must_stop.set()

    def _current_state(self) -> State:
        return msgspec.structs.replace(self._state(), functions=tuple(sorted(self._functions)))


class LogSender(logging.Handler):
    """Forwards log records from all threads to `clients`."""

    def __init__(self, clients: Clients) -> None:
        super().__init__()
        self.setFormatter(MemberFormatter())
        self._clients = clients
        self._loop = asyncio.get_running_loop()

    def emit(self, record: logging.LogRecord) -> None:
        with contextlib.suppress(Exception):
            self._loop.call_soon_threadsafe(self._clients.log, Log(record.name, record.levelno, self.format(record)))
