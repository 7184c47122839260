"""Authenticates users and agents, and builds the login response.

The error for a failed login gives no reason, and an unknown user takes as long to reject as a wrong password. After too
many failed logins for one user from one source (`controller.api.limits.source_of`), further logins for that user from
that source must wait. Agents are exempt, because their secrets cannot be guessed.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import re
from collections import Counter
from collections.abc import AsyncIterator

from controller.api import messages, passwords, quorum
from controller.api.limits import source_of
from controller.api.messages import LoginParams, LoginResult, RegisterParams, RPCError, UserInfo
from controller.apiserver import users
from controller.apiserver.attempts import Attempts
from controller.apiserver.domain import Domain
from controller.apiserver.facade import Facades, Identity
from controller.apiserver.limiter import Limiter
from controller.apiserver.users import User
from controller.domain.models.model import DEAD
from dbaccessor import errors
from dbaccessor.support.sanitize import plain

log = logging.getLogger(__name__)

# Password hashing is limited, because one hash needs 16 MiB of memory, and one core for a fifth of a second.
_MAX_CONCURRENT_HASHES = 2
_MAX_WAITING_PER_SOURCE = 16

_AGENT = re.compile(r"(machine|unit|controller)-[A-Za-z0-9][A-Za-z0-9-]{0,250}")
_USER = re.compile(f"user-({users.NAME.pattern}|{users.APPLICATION.pattern})")


class Logins:
    """Checks the logins on all connections of one server. `status` returns the controller's status document."""

    def __init__(self, domain: Domain, facades: Facades, status: quorum.AskStatus) -> None:
        self._domain = domain
        self._status = status
        self._facades = facades
        self.attempts = Attempts()
        self._hashing = Limiter(_MAX_CONCURRENT_HASHES)
        self._waiting: Counter[str] = Counter()
        self._comparisons: dict[tuple[str, str | None], asyncio.Future[bool]] = {}

    async def login(self, asked: LoginParams, address: str, model_uuid: str) -> tuple[Identity, LoginResult]:
        """Return the authenticated identity and its login response. Raises RPCError and DbAccessorError."""
        identity = await self.authenticate(asked.auth_tag or "", asked.credentials or "", address, model_uuid)
        controller = self._domain.controller
        own_epoch = controller.epoch()
        if asked.epoch is not None and asked.epoch.number > own_epoch.number:
            controller.note_newer_epoch(asked.epoch)
            raise RPCError(
                f"this controller has epoch {own_epoch.number}, but the caller has seen epoch {asked.epoch.number}: "
                "use another controller",
                messages.SUPERSEDED,
            )
        if model_uuid and not identity.is_agent:  # For an agent, finding its secret has proved that the model exists.
            model = await self._domain.models.of(model_uuid)
            if model is None or model.life == DEAD:
                raise RPCError(f'unknown model: "{model_uuid}"', messages.MODEL_NOT_FOUND)
        addresses = self._domain.addresses
        servers = await (addresses.for_agents() if identity.is_agent else addresses.for_clients())
        user_info = None
        if not identity.is_agent:
            user_info = UserInfo(
                display_name=identity.display_name,
                identity=identity.tag,
                controller_access=identity.access,
                model_access="admin" if model_uuid and identity.is_superuser else "",
            )
        result = LoginResult(
            controller_tag=f"controller-{controller.cluster_uuid}",
            controller_name=controller.name,
            server_version=messages.SERVER_VERSION,
            servers=servers,
            facades=self._facades.versions(identity),
            model_tag=f"model-{model_uuid}" if model_uuid else "",
            user_info=user_info,
            epoch=own_epoch,
            ca_cert=controller.ca_cert(),
        )
        return identity, result

    async def authenticate(self, tag: str, secret: str, address: str, model_uuid: str = "") -> Identity:
        """Return the identity with this tag and secret. An agent can use only its own model. Raises as `login` does."""
        source = source_of(address)
        name = ""
        identity: Identity | None = None
        if (user := _USER.fullmatch(tag)) is not None:
            name = user[1]
            identity = await self._authenticate_user(name, secret, source)
        elif _AGENT.fullmatch(tag) is not None:
            stored_hash = await self._domain.agents.secret_hash(model_uuid, tag)
            identity = (
                Identity(tag, secret_hash=stored_hash or "") if passwords.secret_matches(secret, stored_hash) else None
            )
        if identity is None:
            self.attempts.failed(name, source, _now())
            log.info("denied a login as %s from %s", plain(tag, 80) or "(no name)", address)
            raise RPCError("invalid entity name or password", messages.UNAUTHORIZED)
        if name:
            self.attempts.succeeded(name, source)
        return identity

    async def register(self, asked: RegisterParams, address: str) -> None:
        """Set the password of a user who has a one-time secret. Raises RPCError and DbAccessorError."""
        await quorum.require(self._status)
        password_hash = await self.hashed(asked.password, address)
        if not await self._domain.users.register(asked.user, passwords.hash_secret(asked.secret), password_hash):
            self.attempts.failed("", source_of(address), _now())
            log.info("denied a registration as %s from %s", plain(asked.user, 80), address)
            raise RPCError(
                "this registration is not valid: it has already been used, has expired, or was replaced by a newer one",
                messages.UNAUTHORIZED,
            )
        log.info("user %s registered from %s", asked.user, address)

    async def hashed(self, password: str, address: str) -> str:
        """Validate a new password and return its hash. Raises RPCError."""
        try:
            passwords.check(password)
        except passwords.InvalidPassword as error:
            raise RPCError(str(error), messages.NOT_VALID) from error
        async with self._turn_to_hash(source_of(address)):
            return await asyncio.to_thread(passwords.hash_password, password)

    async def _authenticate_user(self, name: str, password: str, source: str) -> Identity | None:
        self._check_rate_limit(name, source)
        user = await quorum.await_query(self._domain.users.user(name), self._status)
        identity = None if user is None else identity_of(user)
        stored_hash = None if identity is None else identity.secret_hash
        return identity if await self._matches(password, stored_hash, name, source) else None

    async def _matches(self, password: str, stored_hash: str | None, name: str, source: str) -> bool:
        """Return whether `password` matches `stored_hash`. Raises RPCError.

        Concurrent logins with the same password share one comparison, so fifty commands from one user cost one hash.
        The result is not cached for later logins.
        """
        while (pending := self._comparisons.get((password, stored_hash))) is not None:
            await asyncio.wait([pending])
            if not pending.cancelled():
                self._check_rate_limit(name, source)
                return pending.result()
        comparison: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        self._comparisons[password, stored_hash] = comparison
        try:
            async with self._turn_to_hash(source):
                # Check the limit on failed logins again: other logins may have failed while this one waited.
                self._check_rate_limit(name, source)
                comparison.set_result(await asyncio.to_thread(passwords.matches, password, stored_hash))
            return comparison.result()
        finally:
            comparison.cancel()  # If no result was set, the logins that wait for it must do their own comparison.
            del self._comparisons[password, stored_hash]

    @contextlib.asynccontextmanager
    async def _turn_to_hash(self, source: str) -> AsyncIterator[None]:
        """Wait for a turn to compute a hash. Raises RPCError.

        The more logins from a source have failed or are waiting, the later its next login gets a turn. Such a source
        never gets the last free turn. So a source that guesses passwords delays other users only a little.
        """
        waiting = self._waiting[source]
        if waiting >= _MAX_WAITING_PER_SOURCE:
            raise RPCError("too many concurrent logins from this address; try again", messages.TRY_AGAIN)
        self._waiting[source] += 1
        try:
            async with self._hashing.turn(waiting + self.attempts.rank(source)):
                yield
        finally:
            self._waiting[source] -= 1
            if not self._waiting[source]:
                del self._waiting[source]

    def _check_rate_limit(self, name: str, source: str) -> None:
        wait = self.attempts.wait_seconds(name, source, _now())
        if wait:
            raise RPCError(f"too many failed logins; try again in {math.ceil(wait)} s", messages.TRY_AGAIN)


def _now() -> float:
    return asyncio.get_running_loop().time()


def identity_of(user: User) -> Identity | None:
    """Return the identity that a login as this user gives, or None if the user cannot log in."""
    if user.disabled or user.password_hash is None:
        return None
    return Identity(f"user-{user.name}", user.display_name, user.access, user.password_hash)


def refusal(error: errors.DbAccessorError) -> RPCError:
    """Convert a database error to an error response for the client. All database errors are translated here."""
    match error:
        case quorum.NoQuorum():
            return RPCError(str(error), messages.TRY_AGAIN, {messages.NO_QUORUM: error.remedy})
        case errors.NotReady() | errors.NotLeader() | errors.Overloaded():
            return RPCError(f"the controllers are temporarily unavailable: {error}", messages.TRY_AGAIN)
        case errors.Indefinite():
            return RPCError(f"outcome unknown, check before you retry: {error}")
        case _:
            return RPCError(str(error), messages.BAD_REQUEST)
