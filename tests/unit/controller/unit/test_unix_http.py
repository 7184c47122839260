"""`unix_http`: HTTP over a unix socket, and the error that a caller gets for each failure."""

from __future__ import annotations

import contextlib
import errno
import itertools
import os
import socket
import stat
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from controller.unit import unix_http
from fakes.raw_socket import raw_socket


@pytest.fixture
def path() -> Iterator[Path]:
    # Not tmp_path: a unix socket's path must fit in 108 bytes, and pytest's folders may not.
    with tempfile.TemporaryDirectory(prefix="socket-") as folder:
        yield Path(folder) / unix_http.CONTROL


def test_socket_is_accessible_only_to_its_owner(path: Path):
    with unix_http.serving(path, {}):
        assert stat.S_IMODE(path.stat().st_mode) == 0o600


@contextlib.contextmanager
def listening(path: Path) -> Iterator[socket.socket]:
    """A socket that listens, but does not accept connections automatically."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listener:
        listener.bind(str(path))
        listener.listen(1)
        yield listener


@contextlib.contextmanager
def flood(path: Path) -> Iterator[None]:
    """Fill the listen backlog with earlier callers."""
    with contextlib.ExitStack() as stack:
        while True:
            caller = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
            caller.setblocking(False)
            try:
                caller.connect(str(path))
            except BlockingIOError:
                break
        yield


def test_missing_socket_raises_no_socket(path: Path):
    with pytest.raises(unix_http.NoSocket) as told:
        unix_http.request(path, "GET", "/status")

    assert not isinstance(told.value, unix_http.ConnectionLost)
    assert not told.value.sent


@pytest.mark.parametrize("said", [b"", b"HTTP/1.1 2", b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf"])
def test_torn_response_raises_connection_lost(path: Path, said: bytes):
    with raw_socket(path, lambda _: said), pytest.raises(unix_http.ConnectionLost) as told:
        unix_http.request(path, "POST", "/machines/add", b"{}")

    assert told.value.sent


def test_too_large_request_gets_413_without_being_read(path: Path):
    body = b"x" * (unix_http._MAX_BODY + (1 << 20))  # More than the kernel buffers without a reader.

    with unix_http.serving(path, {("POST", "/sql/write"): lambda _: pytest.fail("it was read")}):
        answered = unix_http.request(path, "POST", "/sql/write", body)
        downloaded = unix_http.request(path, "POST", "/sql/write", body, write=lambda _: None)

    assert answered == downloaded == (413, b"the request is too large: 4194304 bytes at most\n")


def test_server_closing_during_the_request_raises_connection_lost(path: Path):
    def accept(listener: socket.socket) -> None:
        caller, _ = listener.accept()
        with caller:
            caller.recv(1000)

    with listening(path) as listener:
        thread = threading.Thread(target=accept, args=(listener,))
        thread.start()
        with pytest.raises(unix_http.ConnectionLost) as told:
            unix_http.request(path, "POST", "/machines/add", b"x" * unix_http._MAX_BODY)
        thread.join()

    assert told.value.sent


def test_full_backlog_raises_socket_timeout_with_nothing_sent(path: Path):
    with listening(path), flood(path):
        began = time.monotonic()
        with pytest.raises(unix_http.SocketTimeout) as told:
            unix_http.request(path, "GET", "/status", timeout_seconds=0.3)

    assert 0.3 <= time.monotonic() - began < 2
    assert not told.value.sent


def test_unanswered_request_raises_socket_timeout_marked_as_sent(path: Path):
    with listening(path), pytest.raises(unix_http.SocketTimeout) as told:
        unix_http.request(path, "GET", "/status", timeout_seconds=0.1)

    assert told.value.sent


def test_request_waits_for_room_in_a_full_backlog(path: Path):
    def accept(listener: socket.socket) -> None:
        time.sleep(0.1)
        with contextlib.suppress(OSError):
            while True:
                caller, _ = listener.accept()
                with caller:
                    if caller.recv(1000):
                        caller.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")

    with listening(path) as listener:
        with flood(path):
            pass  # They hung up, and still stand in the queue.
        thread = threading.Thread(target=accept, args=(listener,))
        thread.start()
        answer = unix_http.request(path, "GET", "/status", timeout_seconds=5)
        listener.shutdown(socket.SHUT_RDWR)
        thread.join()

    assert answer == (200, b"ok")


class Exhausted:
    """A listening socket whose first `times` accepts fail."""

    def __init__(self, listener: socket.socket, times: int) -> None:
        self._listener = listener
        self._left = times
        self.tried_at: list[float] = []

    def accept(self) -> tuple[socket.socket, str]:
        self.tried_at.append(time.monotonic())
        self._left -= 1
        if self._left >= 0:
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        return self._listener.accept()

    def __getattr__(self, name: str) -> object:
        return getattr(self._listener, name)


def test_server_without_a_free_descriptor_pauses_then_answers(path: Path):
    routes = {("GET", "/status"): lambda _: (200, "text/plain", b"ok")}
    with unix_http._Server(str(path), routes) as server:
        listener = Exhausted(server.socket, 5)
        server.socket = listener  # type: ignore[assignment]
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.1})
        thread.start()
        try:
            answer = unix_http.request(path, "GET", "/status", timeout_seconds=30)
        finally:
            server.shutdown()
            thread.join()

    assert answer == (200, b"ok")
    pauses = [later - earlier for earlier, later in itertools.pairwise(listener.tried_at[:6])]
    assert len(pauses) == 5
    assert min(pauses) >= unix_http._ACCEPT_RETRY_SECONDS


def test_busy_server_has_a_backlog_for_100_callers(path: Path):
    server = unix_http._Server(str(path), {})
    with server, contextlib.ExitStack() as stack:
        for _ in range(100):
            caller = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
            caller.setblocking(False)
            caller.connect(str(path))


def test_the_longest_state_directory_has_room_for_each_socket(path: Path):
    longest = path.parent / ("d" * (107 - len(f"{path.parent}//{unix_http.CONFIG_CHANGE}")))
    longest.mkdir()
    unix_http.require_short(longest)
    with unix_http.serving(longest / unix_http.CONFIG_CHANGE, {}):
        pass

    with pytest.raises(OSError, match="use a path of at most 87 bytes"):
        unix_http.require_short(Path(f"{longest}d"))
