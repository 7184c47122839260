"""Starts a single member on a free loopback port, and creates and deletes the tests' databases on it."""

from __future__ import annotations

import contextlib
import itertools
import os
import select
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.client.sync.client import Client
from dbaccessor.standalone import member_client, settings
from dbaccessor.standalone.program import clusters, launching
from dbaccessor.testing import TemporaryDatabase, keeper

_START_SECONDS: Final = 60.0
_STOP_SECONDS: Final = 30.0
_POLL_SECONDS: Final = 0.02
# Another process may take the port between our choice and the member's start.
_START_ATTEMPTS: Final = 3
_MAX_LOG_CHARACTERS: Final = 2000
# These would configure the member like the developer's real one, or run the project's `sitecustomize` in it.
_WITHHELD_PREFIXES: Final = ("DBACCESSOR_", "NOTIFY_SOCKET", "PYTHONPATH")


@contextlib.contextmanager
def running() -> Iterator[TemporaryMember]:
    """Yield a member that is ready, and remove it afterwards. Raises NotReady with the reason if it cannot start."""
    for attempt in range(1, _START_ATTEMPTS + 1):
        with contextlib.closing(TemporaryMember(_find_free_port())) as member:
            if member.wait_until_ready():
                yield member
                return
            if attempt == _START_ATTEMPTS:
                raise member.exit_error()


class TemporaryMember:
    """A `dbaccessor serve` process with its own temporary directory. The tests are only its clients."""

    def __init__(self, port: int) -> None:
        root = Path(tempfile.mkdtemp(prefix="dbaccessor-test-"))
        self._directory = root / "member"
        self._log_file = root / "log"
        self._numbers = itertools.count(1)
        self._client: Client | None = None  # The tests do not share it, so they may call `close_all`.
        command = [launching.interpreter(), "-I", "-S", keeper.__file__, str(root)]
        with self._log_file.open("ab") as log:
            self._keeper = subprocess.Popen(
                [*command, *_serve_command(self._directory, port)],
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                env={name: value for name, value in os.environ.items() if not name.startswith(_WITHHELD_PREFIXES)},
                start_new_session=True,  # It must survive a signal to the test run's process group.
            )

    def wait_until_ready(self) -> bool:
        """Return True once the member is ready, or False if it has exited. Raises NotReady after a minute."""
        deadline = time.monotonic() + _START_SECONDS
        while not self._has_exited(_POLL_SECONDS):
            state = member_client.ask(self._directory)
            if state is not None and state.is_ready:
                return True
            if time.monotonic() > deadline:
                reason = state.waits_for if state else "it does not respond"
                raise errors.NotReady(f"the test member is not ready after {_START_SECONDS:g} s: {reason}")
        return False

    def exit_error(self) -> errors.NotReady:
        log = self._log_file.read_text(errors="replace")[-_MAX_LOG_CHARACTERS:].strip()
        return errors.NotReady(f"the test member has exited: {log or 'it was killed'}")

    @contextlib.contextmanager
    def new_database(self) -> Iterator[TemporaryDatabase]:
        """Yield an empty database. Afterwards, close this process's DB-API connections to the member, and delete it."""
        if self._has_exited():
            raise self.exit_error()
        name = f"test-{next(self._numbers)}"
        place = settings.parse(self._directory, None, ())
        client = self._client or Client(place.connector())
        self._client = client
        client.call(lambda: client.databases.create(name))
        try:
            yield TemporaryDatabase(self._directory, name)
        finally:
            clusters.get(place).close("stop")  # This rolls back any transaction that the test has left open.
            # Deleting only saves memory, so the next test does not wait for it, and a failure does not matter.
            client.submit(lambda: client.databases.delete(name))

    def close(self) -> None:
        """Kill the member, and wait until its files have been deleted."""
        try:
            if self._client is not None:
                self._client.close()
        finally:
            # Closing the pipe would not be enough, because a process that a test has forked may have it open too.
            self._keeper.communicate(b"\n", _STOP_SECONDS)

    def _has_exited(self, wait_seconds: float = 0) -> bool:
        assert self._keeper.stdout is not None
        poller = select.poll()
        poller.register(self._keeper.stdout, select.POLLHUP)
        return bool(poller.poll(wait_seconds * 1000))


def _serve_command(directory: Path, port: int) -> list[str]:
    """Return a command that runs `dbaccessor serve` from the same packages as this process uses."""
    search_path = [str(entry) for entry in sys.path if entry]
    program = f"import runpy, sys; sys.path[:] = {search_path!r}; runpy.run_module('dbaccessor', None, '__main__')"
    return [launching.interpreter(), "-P", "-c", program, "serve", str(directory), "--address", f"127.0.0.1:{port}"]


def _find_free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return int(probe.getsockname()[1])
