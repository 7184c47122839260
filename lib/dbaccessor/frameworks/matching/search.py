"""Searches as `re.search` does, but never holds the GIL for long, and gives up at a time limit.

`re` cannot be interrupted in a thread, and all other threads wait for it. So only a search that is certainly quick runs
in this process. Any other runs in a child process (`matcher`), which is kept for the next rows.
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

# The CPU time for one value. A long value gets more, so that a pattern that does not backtrack never fails.
MAX_SECONDS = 2.0
_CHARACTERS_PER_SECOND: Final = 5_000_000
# For a longer pattern, the compilation needs the time limit too.
_MAX_QUICK_PATTERN: Final = 500


def is_found(pattern: str, text: str) -> bool:
    """Return whether the pattern matches anywhere in the text. Raises Refused, OSError, and the errors of `re`."""
    if len(pattern) <= _MAX_QUICK_PATTERN:
        search, quick_length = _compile(pattern)
        if len(text) <= quick_length:
            return search(text) is not None
    answer = b""
    while not answer and (child := _take_idle()):  # A child ends by itself when it has been idle for some seconds.
        answer = child.ask(pattern, text)
    answer = answer or _Child().ask(pattern, text)
    if answer not in (matcher.FOUND, matcher.NOT_FOUND):
        raise errors.Refused(answer.decode().strip() or "the search took too much memory or time: simplify the pattern")
    return answer == matcher.FOUND


@functools.lru_cache(512)
def _compile(pattern: str) -> tuple[Callable[[str], object], int]:
    return re.compile(pattern).search, worst_case.quick_length(pattern)


class _Child:
    """A process of `matcher`, for one thread at a time. It ends when its socket closes."""

    def __init__(self) -> None:
        command = [launching.interpreter(), "-P", "-S", "-Wignore", matcher.__file__]
        self.stream, its = socket.socketpair()
        with its, contextlib.ExitStack() as failure:
            failure.callback(self.stream.close)
            self.stream.setblocking(True)
            os.set_blocking(its.fileno(), True)
            self._pid = os.posix_spawn(
                command[0],
                command,
                {name: os.environ[name] for name in ("PYTHONHOME", "LD_LIBRARY_PATH") if name in os.environ},
                file_actions=[(os.POSIX_SPAWN_DUP2, its.fileno(), number) for number in (0, 1)],
                setsigmask=[signal.SIGINT, signal.SIGTERM],  # Those for the whole group are meant for the parent.
                setsigdef=[signal.SIGPROF],
            )
            failure.pop_all()

    def ask(self, pattern: str, text: str) -> bytes:
        """Return the answer, and become idle. Return b"" if the process has ended. Raises Refused at the time limit."""
        seconds = MAX_SECONDS + len(text) // _CHARACTERS_PER_SECOND
        answer = b""
        try:
            with contextlib.suppress(ConnectionError):
                self.stream.sendall(marshal.dumps((pattern, text, seconds)), socket.MSG_NOSIGNAL)
                answer = self.stream.recv(4096)
        finally:
            exit_code = None if answer else self._end()
        if exit_code == -signal.SIGPROF:
            raise errors.Refused(
                f"the pattern {pattern[:80]!r} took more than {seconds:g} s on a single value of {len(text)}"
                " characters: reduce backtracking, for example by avoiding nested repetition"
            )
        if answer:
            _idle.append(self)
        return answer

    def _end(self) -> int | None:
        """End the process, and return its exit code. None if the program has collected that already."""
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


def _forget_idle() -> None:
    while child := _take_idle():
        child.stream.close()


_idle: list[_Child] = []
atexit.register(_forget_idle)
os.register_at_fork(after_in_child=_forget_idle)  # Two processes on one socket would get each other's answers.
