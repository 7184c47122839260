"""Searches like `re.search`, but with a time limit and without holding the GIL for long.

`re` cannot be interrupted in a thread, and blocks all other threads. Only searches that are guaranteed to be quick run
in this process. All others run in a child process (`matcher`), which is reused for later rows.
"""

from __future__ import annotations

import atexit
import contextlib
import functools
import marshal
import os
import re
import signal
import socket
from collections.abc import Callable
from typing import Final

from dbaccessor import errors
from dbaccessor.frameworks.matching import matcher, worst_case
from dbaccessor.standalone.program import launching
from dbaccessor.support import fork_hooks

# The CPU time limit per value. A long value gets more, so that a pattern that does not backtrack never fails.
MAX_SECONDS = 2.0
_CHARACTERS_PER_SECOND: Final = 5_000_000
# Longer patterns need the time limit even for compilation.
_MAX_QUICK_PATTERN: Final = 500


def is_found(pattern: str, text: str) -> bool:
    """Return whether the pattern matches anywhere in the text. Raises Refused, OSError, and the errors of `re`."""
    if len(pattern) <= _MAX_QUICK_PATTERN:
        search, quick_length = _compile(pattern)
        if len(text) <= quick_length:
            return search(text) is not None
    response = b""
    while not response and (child := _take_idle()):  # A child exits after a few idle seconds.
        response = child.ask(pattern, text)
    response = response or _Child().ask(pattern, text)
    if response not in (matcher.FOUND, matcher.NOT_FOUND):
        raise errors.Refused(
            response.decode().strip() or "the search took too much memory or time: simplify the pattern"
        )
    return response == matcher.FOUND


@functools.lru_cache(512)
def _compile(pattern: str) -> tuple[Callable[[str], object], int]:
    return re.compile(pattern).search, worst_case.quick_length(pattern)


class _Child:
    """A `matcher` process, used by one thread at a time. It exits when its socket closes."""

    def __init__(self) -> None:
        command = [launching.interpreter(), "-P", "-S", "-Wignore", matcher.__file__]
        self.stream, child_socket = socket.socketpair()
        with child_socket, contextlib.ExitStack() as cleanup:
            cleanup.callback(self.stream.close)
            self.stream.setblocking(True)
            os.set_blocking(child_socket.fileno(), True)
            self._pid = os.posix_spawn(
                command[0],
                command,
                {name: os.environ[name] for name in ("PYTHONHOME", "LD_LIBRARY_PATH") if name in os.environ},
                file_actions=[(os.POSIX_SPAWN_DUP2, child_socket.fileno(), number) for number in (0, 1)],
                # These are meant for the parent, even if sent to the process group.
                setsigmask=[signal.SIGINT, signal.SIGTERM],
                setsigdef=[signal.SIGPROF],
            )
            cleanup.pop_all()

    def ask(self, pattern: str, text: str) -> bytes:
        """Run a search, return the response, and rejoin the idle pool.

        Returns b"" if the process has exited. Raises Refused at the time limit.
        """
        seconds = MAX_SECONDS + len(text) // _CHARACTERS_PER_SECOND
        response = b""
        try:
            with contextlib.suppress(ConnectionError):
                self.stream.sendall(marshal.dumps((pattern, text, seconds)), socket.MSG_NOSIGNAL)
                response = self.stream.recv(4096)
        finally:
            exit_code = None if response else self._kill()
        if exit_code == -signal.SIGPROF:
            raise errors.Refused(
                f"the pattern {pattern[:80]!r} took more than {seconds:g} s on a single value of {len(text)}"
                " characters: reduce backtracking, for example by avoiding nested repetition"
            )
        if response:
            _idle.append(self)
        return response

    def _kill(self) -> int | None:
        """Kill the process and return its exit code, or None if the program has already reaped it."""
        self.stream.close()
        try:
            pid, status = os.waitpid(self._pid, os.WNOHANG)
            if not pid:
                os.kill(self._pid, signal.SIGKILL)
                _, status = os.waitpid(self._pid, 0)
        except (ChildProcessError, ProcessLookupError):
            return None
        return os.waitstatus_to_exitcode(status)


def _take_idle() -> _Child | None:
    try:
        return _idle.pop()
    except IndexError:
        return None


def _close_idle() -> None:
    while child := _take_idle():
        child.stream.close()


_idle: list[_Child] = []
atexit.register(_close_idle)
fork_hooks.HOOKS.register(_close_idle)  # Two processes sharing a socket would mix up their responses.
