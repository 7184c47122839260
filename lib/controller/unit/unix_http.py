"""HTTP over controllerd's Unix sockets, for hactl and the charm. Only root can use them.

With `reload`, the charm tells controllerd that controller.conf has changed. If this message is lost, controllerd
notices the change within seconds.
"""

from __future__ import annotations

import contextlib
import http.client
import http.server
import logging
import os
import pwd
import select
import socket
import socketserver
import struct
import threading
import time
import urllib.parse
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from dbaccessor.support import exits

log = logging.getLogger(__name__)

CONFIG_CHANGE = "configchange.socket"
CONTROL = "control.socket"

# A handler takes the request's body and returns (status, content type, body). If the body is an iterator, it is sent in
# chunks. If the iterator raises, the connection is closed early, so that the client can tell that the body is
# incomplete.
type Response = tuple[int, str, bytes | Iterator[bytes]]
type Handler = Callable[[bytes], Response]

_MAX_BODY = 4 << 20
_CHUNK = 1 << 18
# The listen backlog. A script may run many hactl commands concurrently.
_BACKLOG = 128
_MAX_PATH = 107  # The kernel's limit for the path of a unix socket.
_ACCEPT_RETRY_SECONDS = 0.05  # How long the server pauses when no file descriptor is free.

_current = threading.local()  # `connection` is the socket of the request that this thread is handling.


class NoSocket(ConnectionError):
    """No process listens on the socket: controllerd is not running, or not yet."""

    sent = False


class ConnectionLost(NoSocket):
    """The connection ended before the response arrived. The request may have been carried out."""

    sent = True


class EndedEarly(ConnectionLost):
    """The connection ended, or went silent, in the middle of the response."""


class SocketTimeout(TimeoutError):
    """A process is listening on the socket, but did not respond. If `sent`, the request may have taken effect."""

    def __init__(self, message: str, *, sent: bool = True) -> None:
        super().__init__(message)
        self.sent = sent


def request(
    path: Path,
    method: str,
    target: str,
    body: bytes = b"",
    timeout_seconds: float = 5.0,
    write: Callable[[bytes], object] | None = None,
) -> tuple[int, bytes]:
    """Send one request to the unix socket at `path`; return (status, body). Raises NoSocket or SocketTimeout.

    If `write` is given, it is called with each part of a successful response's body, and `timeout_seconds` applies to
    each part. If the response then is cut off or stalls, EndedEarly is raised.
    """
    is_streaming = False
    with contextlib.closing(_UnixConnection(path, timeout_seconds)) as connection:
        try:
            connection.connect()
        except TimeoutError as error:
            raise SocketTimeout(f"no response from {path} within {timeout_seconds:g} s", sent=False) from error
        except OSError as error:
            raise NoSocket(f"controllerd is not listening on {path}: {error}") from error
        try:
            # Ignore a failed send: a server that rejects the headers does not read the body, but still responds.
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                connection.request(method, target, body=body, headers={"From": urllib.parse.quote(actor())})
            response = connection.getresponse()
            if write is None or response.status != 200:
                return response.status, response.read()
            is_streaming = True
            while part := response.read(_CHUNK):
                write(part)
            return response.status, b""
        except (TimeoutError, ConnectionError, http.client.HTTPException) as error:
            if is_streaming:
                raise EndedEarly(f"the response from {path} is incomplete: {type(error).__name__}") from error
            if isinstance(error, TimeoutError):
                raise SocketTimeout(f"no response from {path} within {timeout_seconds:g} s") from error
            raise ConnectionLost(f"the connection to {path} closed before the response arrived") from error


def actor() -> str:
    """Return who this process is acting for. `request` sends this for the history; it grants no permissions."""
    if action := os.environ.get("JUJU_ACTION_NAME"):
        return f"action {action}"
    if "JUJU_CONTEXT_ID" in os.environ:
        return "Juju"
    try:
        name = os.environ.get("SUDO_USER") or pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        return f"uid {os.getuid()}"
    return name.encode(errors="replace").decode()


def caller() -> str:
    """Return the `actor` of the client. Call this in a handler."""
    return urllib.parse.unquote(getattr(_current, "actor", "")) or "root"


def client_gone() -> bool:
    """Return whether the client has closed the connection. Call this in a handler that waits."""
    connection: socket.socket | None = getattr(_current, "connection", None)
    if connection is None:
        return False
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    try:
        # Poll first: if a socket has a timeout, Python's recv waits for bytes regardless of the flags.
        return bool(poll.poll(0)) and connection.recv(1, socket.MSG_PEEK) == b""
    except OSError:
        return True


def reload(state_dir: Path) -> bool:
    """Tell controllerd that controller.conf has changed. Return whether controllerd has confirmed this."""
    try:
        return request(state_dir / CONFIG_CHANGE, "POST", "/reload", timeout_seconds=1.0)[0] == 204
    except (NoSocket, SocketTimeout):
        return False


def require_short(state_dir: Path) -> None:
    """Raise OSError if the socket paths in this directory would exceed the kernel's length limit."""
    limit = _MAX_PATH - len(f"/{CONFIG_CHANGE}")
    if len(os.fsencode(state_dir)) > limit:
        raise OSError(f"{state_dir} is too long to hold Unix sockets: use a path of at most {limit} bytes")


@contextlib.contextmanager
def serving(path: Path, routes: Mapping[tuple[str, str], Handler]) -> Iterator[None]:
    """Serve these routes on a unix socket, in separate threads, while the block runs."""
    path.unlink(missing_ok=True)  # A killed controllerd leaves its socket behind.
    previous = os.umask(0o177)
    try:
        server = _Server(str(path), routes)
    finally:
        os.umask(previous)
    thread = threading.Thread(target=server.run, name=path.name, daemon=True)
    thread.start()
    try:
        yield
    finally:
        server.end()
        server.server_close()
        thread.join(timeout=2)
        path.unlink(missing_ok=True)


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: Path, timeout_seconds: float) -> None:
        super().__init__("localhost", timeout=timeout_seconds)
        self._path = path
        self._connect_timeout = struct.pack("ll", int(timeout_seconds), int(timeout_seconds % 1 * 1e6))

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        # If the server's backlog is full, connect() blocks for at most this long.
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, self._connect_timeout)
        try:
            self.sock.connect(str(self._path))
        except BlockingIOError as error:
            raise TimeoutError(f"controllerd is busy: the connection backlog is full on {self._path}") from error
        self.sock.settimeout(self.timeout)


class _Server(socketserver.ThreadingMixIn, socketserver.UnixStreamServer):
    daemon_threads = True
    request_queue_size = _BACKLOG
    # A handler may wait for the cluster, for example 30 s when a member leaves. The server must stop without waiting.
    block_on_close = False

    def __init__(self, path: str, routes: Mapping[tuple[str, str], Handler]) -> None:
        super().__init__(path, _RequestHandler)
        self.routes = routes
        self._ending = False

    def run(self) -> None:
        try:
            # With a poll interval of None, the thread sleeps until a client connects or `end` wakes it.
            self.serve_forever(None)  # type: ignore[arg-type]
        except MemoryError:
            exits.abort(exits.NO_MEMORY)

    def end(self) -> None:
        """Make `run` return on its thread."""
        self._ending = True
        self.socket.shutdown(socket.SHUT_RDWR)
        self.shutdown()

    def get_request(self) -> tuple[socket.socket, str]:
        try:
            return super().get_request()
        except OSError:
            if not self._ending:
                time.sleep(
                    _ACCEPT_RETRY_SECONDS
                )  # Pause, or the accept loop would spin while file descriptors are exhausted.
            raise


class _RequestHandler(http.server.BaseHTTPRequestHandler):
    server: _Server
    protocol_version = "HTTP/1.1"
    timeout = 60  # Seconds that a client may be idle. This blocks no other client, because each has its own thread.

    def do_GET(self) -> None:
        _current.connection, _current.actor = self.connection, self.headers.get("From", "")
        status, content_type, body = self._respond()
        self.close_connection = True
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # The client has disconnected.
            self.send_response(status)
            self.send_header("Content-Type", content_type)
            if isinstance(body, bytes):
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)
                return
        if not isinstance(body, bytes):
            self._send_parts(body)

    do_POST = do_GET

    def _send_parts(self, parts: Iterator[bytes]) -> None:
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        try:
            for part in parts:
                if part:
                    self.wfile.write(b"%x\r\n%b\r\n" % (len(part), part))
            self.wfile.write(b"0\r\n\r\n")
        except OSError as error:
            log.info("%s ended early: %s", self.path, error)
        except Exception:  # Just log it: the missing final chunk tells the client that the response failed.
            log.exception("%s ended early", self.path)
        finally:
            getattr(parts, "close", lambda: None)()

    def _respond(self) -> Response:
        try:
            length = int(self.headers.get("Content-Length") or 0)
        except ValueError:
            return 400, "text/plain", b"Content-Length is not a number\n"
        if not 0 <= length <= _MAX_BODY:
            return 413, "text/plain", b"the request is too large: %d bytes at most\n" % _MAX_BODY
        handler = self.server.routes.get((self.command, self.path))
        if handler is None:
            routes = ", ".join(sorted(f"{m} {t}" for m, t in self.server.routes))
            return 404, "text/plain", f"no such request; known: {routes}\n".encode()
        try:
            return handler(self.rfile.read(length))
        except Exception:  # One bad request must not stop the server; the log has the traceback.
            log.exception("%s %s failed", self.command, self.path)
            return 500, "text/plain", b"internal error; see the log of controllerd\n"

    def log_message(self, format: str, *args: object) -> None:
        log.debug("socket request: %s", format % args)
