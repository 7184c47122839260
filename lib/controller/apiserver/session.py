"""Serves one API connection from login to close, including its concurrent requests and its watchers.

Every request gets a response. After an unexpected exception, the response is "internal error", and the details are
logged.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import replace

from websockets.frames import CloseCode

from controller.api import messages
from controller.api.limits import Limits
from controller.api.messages import Request, RPCError
from controller.apiserver import login
from controller.apiserver.facade import Facades, Identity
from controller.apiserver.login import Logins
from controller.apiserver.stream import Closed, Stream
from controller.domain.addresses.published import Watcher
from dbaccessor import errors

log = logging.getLogger(__name__)

_REVOKED = "this login is no longer valid: log in again"


class Session:
    """The session of one connection. Facade methods get it as `caller`. On login, it adds itself to `sessions`."""

    def __init__(
        self,
        stream: Stream,
        model_uuid: str,
        logins: Logins,
        facades: Facades,
        limits: Limits,
        sessions: set[Session],
        on_login: Callable[[], object],
    ) -> None:
        self._stream = stream
        self.model_uuid = model_uuid
        self.address = stream.address
        self.logins = logins
        self._facades = facades
        self._limits = limits
        self._sessions = sessions
        self._on_login = on_login
        self._termination = asyncio.timeout(None)
        # The close code and reason to send if the login times out or `_termination` fires.
        self._close_details = CloseCode.POLICY_VIOLATION, "timed out waiting for a login"
        self._identity: Identity | None = None
        self._new_hash: str | None = None
        # The loop time at which the latest check of the login began. The login itself is the first check.
        self.checked_at = 0.0
        self._watchers: dict[str, Watcher] = {}
        self._last_watcher_id = self._failures = 0
        self._requests: set[asyncio.Task[None]] = set()

    @property
    def identity(self) -> Identity:
        assert self._identity is not None, "not logged in yet"
        return self._identity

    @property
    def heard_at(self) -> float:
        """The monotonic time at which the client last sent anything."""
        return self._stream.heard_at

    def is_valid(self, current: Identity | None, before: Identity) -> bool:
        """Return whether the login is still valid.

        `current` is the identity that the same login would give, as read from the database. `before` is this session's
        identity when that read began.
        """
        # This connection may change the password during the read, which then finds either hash.
        hashes = before.secret_hash, self.identity.secret_hash, self._new_hash
        return current is not None and current.access == self.identity.access and current.secret_hash in hashes

    async def log_in(self, asked: messages.LoginParams) -> messages.LoginResult:
        self.checked_at = asyncio.get_running_loop().time()
        self._identity, result = await self.logins.login(asked, self.address, self.model_uuid)
        return result

    async def change_password(
        self,
        asked: messages.EntityPasswords,
        hashed: Callable[[str], Awaitable[str]],
        write: Callable[[str, str], Awaitable[bool]],
    ) -> messages.ErrorResults:
        """Change the password of the user or agent that is logged in on this connection. No other can be changed.

        `hashed` returns the hash of a password, or raises RPCError. `write(new, old)` replaces the stored hash `old`
        with `new`. It returns False if the database no longer has `old`.
        """
        if len(asked.changes) > 1:  # Otherwise one request could make the server compute many costly hashes.
            raise RPCError("only one password can be changed per request", messages.BAD_REQUEST)
        try:
            for change in asked.changes:
                if change.tag != self.identity.tag:
                    raise RPCError("permission denied: you can change only your own password", messages.UNAUTHORIZED)
                self._new_hash = new_hash = await hashed(change.password)
                if not await write(new_hash, self.identity.secret_hash):
                    message = f"the password that {change.tag} logged in with is no longer valid: log in again"
                    raise RPCError(message, messages.UNAUTHORIZED)
                self._identity = replace(self.identity, secret_hash=new_hash)
        except RPCError as error:
            return messages.ErrorResults((messages.ErrorResult(messages.Fault(str(error), error.code)),))
        return messages.ErrorResults((messages.ErrorResult(),) * len(asked.changes))

    def revoke(self) -> None:
        """Tell the client to log in again, and end the connection. Do nothing if the connection has ended already."""
        if self in self._sessions:
            log.info("logged out %s from %s: its login was revoked", self.identity.tag, self.address)
            self._end(CloseCode.POLICY_VIOLATION, _REVOKED)

    def hand_over(self, address: str) -> None:
        """End the connection, and tell the agent to dial this address first. Do nothing if it has ended already."""
        if self in self._sessions:
            self._end(CloseCode.TRY_AGAIN_LATER, f"{messages.MOVE_TO}{address}")

    def _end(self, code: CloseCode, reason: str) -> None:
        self._close_details = code, reason
        self._sessions.discard(self)
        self._termination.reschedule(0)

    def add_watcher(self, watcher: Watcher) -> str:
        if len(self._watchers) >= self._limits.watchers:
            watcher.stop()
            raise RPCError(f"a connection can have at most {len(self._watchers)} watchers", messages.QUOTA_EXCEEDED)
        self._last_watcher_id += 1
        self._watchers[str(self._last_watcher_id)] = watcher
        return str(self._last_watcher_id)

    def watcher(self, id: str) -> Watcher:
        """Return a watcher of this connection. Raises RPCError if the id is unknown."""
        if id not in self._watchers:
            raise RPCError("unknown watcher id", messages.NOT_FOUND)
        return self._watchers[id]

    def remove_watcher(self, id: str) -> None:
        self.watcher(id).stop()
        del self._watchers[id]

    async def run(self, login_seconds: float) -> str:
        """Serve the connection until it closes, and return why. On cancellation, the client is told of the shutdown."""
        code = CloseCode.NORMAL_CLOSURE
        reason = ""
        try:
            async with asyncio.timeout(login_seconds):
                rejection = await self._until_login()
            if rejection:
                code = CloseCode.POLICY_VIOLATION
                reason = rejection
                return reason
            self._stream.trust()
            self._on_login()
            async with self._termination:
                self._sessions.add(self)
                await self._serve()
            return ""
        except TimeoutError:
            code, reason = self._close_details
            return reason
        except Closed as closed:
            return str(closed)
        except asyncio.CancelledError:
            code = CloseCode.GOING_AWAY
            reason = "this controller is stopping"
            raise
        finally:
            self._sessions.discard(self)
            await self._cancel_requests()
            await self._stream.close(code, reason)

    async def _until_login(self) -> str:
        """Serve one request at a time until a login succeeds. Return "", or the reason to end the connection."""
        while self._identity is None:
            request = await self._receive_request()
            if request is None:
                return "the first message was not a request"
            await self._stream.send(await self._dispatch(request))
            if self._failures >= self._limits.failures:
                return "too many failed logins"
        return ""

    async def _receive_request(self) -> Request | None:
        """Return the next request. If the next message is not a request, tell the client, and return None."""
        try:
            return messages.decode_request(await self._stream.receive())
        except messages.BadMessage as error:
            await self._stream.send(messages.encode_error(error.request_id, RPCError(str(error), messages.BAD_REQUEST)))
            return None

    async def _serve(self) -> None:
        while True:
            request = await self._receive_request()
            if request is None:
                continue
            if len(self._requests) >= self._limits.requests:
                error = RPCError(f"the limit is {self._limits.requests} concurrent requests", messages.QUOTA_EXCEEDED)
                await self._stream.send(messages.encode_error(request.request_id, error))
                continue
            task = asyncio.create_task(self._respond(request))
            self._requests.add(task)
            task.add_done_callback(self._requests.discard)

    async def _respond(self, request: Request) -> None:
        try:
            message = await self._dispatch(request)
            await self._stream.send(message)
        except Closed as closed:
            # `run` may be waiting for the next message. `cut` ends that wait, and passes on the reason.
            self._stream.cut(str(closed))

    async def _dispatch(self, request: Request) -> bytes:
        try:
            method = self._facades.method(request, self._identity)
            params = request if method.takes is Request else messages.decode_params(request, method.takes)
            async with asyncio.timeout(None if method.waits else self._limits.request_seconds):
                return messages.encode_result(request.request_id, await method.call(self, params))
        except RPCError as error:
            self._failures += 1
            return messages.encode_error(request.request_id, error)
        except errors.DbAccessorError as error:
            return messages.encode_error(request.request_id, login.refusal(error))
        except TimeoutError:
            timeout_error = RPCError(f"timed out after {self._limits.request_seconds:g} s", messages.TRY_AGAIN)
            return messages.encode_error(request.request_id, timeout_error)
        except Exception:
            log.exception("error in %s(%d).%s from %s", request.type, request.version, request.request, self.address)
            return messages.encode_error(request.request_id, RPCError("internal error"))

    async def _cancel_requests(self) -> None:
        for watcher in self._watchers.values():
            watcher.stop()
        self._watchers.clear()
        tasks = list(self._requests)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
