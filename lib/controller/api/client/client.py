"""Logs a person or a program in to a cluster: chooses the controller, updates the store, and explains failures.

    async with await Client.connect(Store(), "prod") as client:
        models = await client.call("ModelManager", 9, "ListModelSummaries", {}, dict)

The client first dials the address of its last login, which `entries.after_login` stores at the front of the list. If
that address fails or does not respond promptly, the client dials the others. It skips a controller in these cases:

- The controller cannot accept logins now.
- The controller has an older epoch than the client has seen: the cluster has continued without this controller.
- The controller rejects the password. A controller that the cluster has left behind may not know the current one.

The client does not follow redirects, and a redirect does not change the store.
"""

from __future__ import annotations

import functools
import logging
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from controller.api import connection, dial, epoch, messages, registration, scopes
from controller.api.client.entries import Account, Entry
from controller.api.client.store import Known, Store, StoreError
from controller.api.connection import Connection, ConnectionEnded, TooLate
from controller.api.dial import DialError, Pace
from controller.api.messages import BadMessage, LoginParams, LoginResult, Nothing, RegisterParams, RPCError
from controller.api.registration import Registration
from controller.api.scopes import HostPort

log = logging.getLogger(__name__)


# The client waits longer than the twenty seconds after which a controller aborts a login. Logins are slow when many
# clients log in at once. With a shorter timeout, each would add to the load by retrying at the next controller.
_LOGIN_SECONDS = 25.0

# If a controller rejects the password, the client tries it once on each of the others. It stops after this many
# rejections, because each controller counts a rejected password as a guess.
_MAX_DENIALS = 7

# Once a controller has reported that it has no quorum, the client waits only this long for the others. A controller
# that has a quorum responds sooner.
_WITHOUT_QUORUM = Pace(interval=0.1, attempt=1.0, total=1.0)
_WITHOUT_QUORUM_LOGIN_SECONDS = 2.0

_REPLACED_REMEDY = (
    "if all of its controllers were replaced, run `hactl registration` as root on a new one, then "
    "`hactl register --replace --name {}` here"
)


class ClientError(Exception):
    """The client could not log in. The message includes the remedy. A failed login does not change the store."""


class Denied(ClientError):
    """The controllers are reachable, but they reject this user or password."""


class Unavailable(ClientError):
    """No controller can be reached, or none is accepting logins. The message lists each address."""


class NotNow(Unavailable):
    """Controllers are reachable but not accepting logins: there is no quorum, or too many logins have failed."""


class Untrusted(ClientError):
    """The certificate at an address does not belong to this cluster. The client sent no password to that address."""


class Client:
    """A user's session with a cluster. Create it with `connect` or `register`."""

    connection: Connection  # The latest connection. It may be closed.
    login: LoginResult

    def __init__(
        self, store: Store, name: str, password: str | None, pace: Pace, model_uuid: str, *, user: str = ""
    ) -> None:
        self._store = store
        self.name = name
        self._user = user
        self._password = password
        self._pace = pace
        self._model_uuid = model_uuid

    @classmethod
    async def connect(
        cls,
        store: Store,
        name: str | None = None,
        *,
        user: str = "",
        password: str | None = None,
        model_uuid: str = "",
        pace: Pace = dial.CLIENT,
    ) -> Client:
        """Log in to the controller with this name, or to the current one, and return the client.

        Without `user` or `password`, the client uses those in the store. Raises a ClientError or StoreError. If the
        login succeeds but the store cannot be updated, the client only logs a warning.
        """
        client = cls(store, store.find(name).name, password, pace, model_uuid, user=user)
        await client.reconnect()
        return client

    @classmethod
    async def register(
        cls,
        store: Store,
        text: str,
        password: str,
        *,
        name: str = "",
        forget_other: bool = False,
        pace: Pace = dial.CLIENT,
    ) -> Client:
        """Set this password for the user of the registration string `text`. Then store the cluster, and log in.

        The string's secret can only be used once, so this method validates the string and the store first. If another
        cluster already has this name in the store, `forget_other` lets the new cluster replace it. Raises
        BadRegistration, ClientError and StoreError.
        """
        invitation = registration.parse(text)
        local_name = name or invitation.controller_name
        entry = Entry(invitation.controller_uuid, invitation.addresses, invitation.ca_cert)
        store.require_free(local_name, entry.uuid, forget_other=forget_other)
        store.require_writable()
        await _set_password(invitation, password, pace)
        store.add(local_name, entry, Account(invitation.user, password), forget_other=forget_other)
        return await cls.connect(store, local_name, pace=pace)

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def call[T](
        self,
        type: str,
        version: int,
        request: str,
        params: Any = None,
        kind: type[T] = Nothing,  # type: ignore[assignment]
        *,
        deadline_seconds: float = 30,
    ) -> T:
        """Send one request, and return its result as `kind`. If the connection has already ended, log in again first.

        Raises RequestFailed, and the errors of `reconnect`. After ConnectionEnded or TooLate, the request may have
        taken effect. Check that before you repeat the request.
        """
        if self.connection.over is not None:
            await self.close()
            if self.connection.over is not None:  # Another task may have logged in meanwhile.
                await self.reconnect()
        return await self.connection.call(type, version, request, params, kind, deadline_seconds=deadline_seconds)

    async def reconnect(self) -> None:
        """Log in again, trying the address of the last login first. Raises a ClientError or StoreError."""
        cluster = self._store.find(self.name)
        account = cluster.account or Account("")
        user = self._user or account.user
        password = self._password or (account.password if user == account.user else "")
        if not user:
            raise ClientError(f"not logged in to {cluster.name}: run `hactl login {cluster.name}`")
        if not password:
            raise ClientError(f"no stored password for {user} at {cluster.name}: run `hactl login {cluster.name}`")
        previous = getattr(self, "connection", None)  # There is none before the first login.
        new_connection, result = await self._connect_and_log_in(cluster, user, password)
        if previous is not None and self.connection is not previous and self.connection.over is None:
            # Another task logged in first. There is deliberately no lock: while no controller responds, each task would
            # have to wait out the timeouts of all the tasks ahead of it.
            await new_connection.close()
            return
        self.connection = new_connection
        self.login = result
        try:
            self._store.remember_login(
                cluster.name,
                cluster.entry.uuid,
                result.servers,
                str(self.connection.address),
                result.epoch,
                ca_cert=result.ca_cert,
                agent_version=result.server_version,
                public_hostname=result.public_dns_name,
            )
        except StoreError as error:
            log.warning("logged in, but cannot update the client store: %s", error)

    async def close(self) -> None:
        await self.connection.close()

    async def _connect_and_log_in(self, cluster: Known, user: str, password: str) -> tuple[Connection, LoginResult]:
        """Return the first connection on which the login succeeds. The last good address is dialled first."""
        entry = cluster.entry
        params = LoginParams(auth_tag=f"user-{user}", credentials=password, epoch=entry.epoch)
        remaining = _addresses(entry.api_endpoints)
        skipped: list[str] = []
        not_now = False
        denials: dict[str, str] = {}
        pace = self._pace
        login_seconds = _LOGIN_SECONDS
        while True:
            try:
                candidate = await _dial(remaining, entry.ca_cert, pace, self._model_uuid)
            except DialError as error:
                if denials:
                    raise _denied_error(cluster.name, user, tuple(denials.values()), skipped, error) from error
                remedy = _REPLACED_REMEDY.format(cluster.name)
                raise _login_error(cluster.name, skipped, error, remedy, not_now=not_now) from error
            remaining = [address for address in remaining if address != candidate.address]
            if candidate.controller_id in denials:  # This controller already rejected the password, at another address.
                await candidate.close()
                continue
            try:
                result = await candidate.login(params, deadline_seconds=login_seconds)
                reason = _rejection_reason(entry, result)
                if not reason:
                    return candidate, result
            except RPCError as error:
                reason = await _skip_reason(candidate, error, cluster.name, user)
                not_now = not_now or error.code == messages.TRY_AGAIN
                if _has_no_quorum(error):
                    pace = _WITHOUT_QUORUM
                    login_seconds = _WITHOUT_QUORUM_LOGIN_SECONDS
                if error.code == messages.UNAUTHORIZED:
                    denials[candidate.controller_id] = reason
                    # The password is probably wrong, so don't keep the user waiting by redialling failed addresses.
                    pace = replace(pace, retry=None)
                    remaining = remaining if len(denials) < _MAX_DENIALS else []
            except (ConnectionEnded, TooLate, BadMessage) as error:
                reason = str(error)
            except BaseException:
                await candidate.close()
                raise
            await candidate.close()
            skipped.append(f"{candidate.address}: {reason}")


async def _set_password(invitation: Registration, password: str, pace: Pace) -> None:
    """Set the password. If a controller cannot do that now, for example without a quorum, try the next one."""
    remaining = _addresses(invitation.addresses)
    skipped: list[str] = []
    params = RegisterParams(user=invitation.user, secret=invitation.secret, password=password)
    while True:
        try:
            candidate = await _dial(remaining, invitation.ca_cert, pace, "")
        except DialError as error:
            remedy = "if these addresses are outdated, create a new registration string with `hactl registration`"
            raise _login_error(invitation.controller_name, skipped, error, remedy, not_now=bool(skipped)) from error
        async with candidate:
            try:
                await candidate.call("Registration", 1, "Complete", params)
                return
            except RPCError as error:
                if error.code != messages.TRY_AGAIN:
                    raise Denied(f"{invitation.user} is not registered: {error}") from error
                skipped.append(f"{candidate.address}: {error}")
                pace = _WITHOUT_QUORUM if _has_no_quorum(error) else pace
            except (ConnectionEnded, TooLate, BadMessage) as error:
                # The controller may have set the password. The caller logs in next, and the login shows whether it did.
                log.info("the response to the registration request was lost: %s", error)
                return
        remaining = [address for address in remaining if address != candidate.address]


async def _dial(addresses: Sequence[HostPort], ca_cert: str, pace: Pace, model_uuid: str) -> Connection:
    try:
        context = connection.client_context(ca_cert)
    except ValueError as error:
        raise Untrusted(f"{error}: register again") from error
    connect = functools.partial(connection.connect, context=context, model_uuid=model_uuid)
    _, winner = await dial.dial(addresses, connect, discard=lambda extra: extra.close(), pace=pace)
    return winner


def _addresses(endpoints: Sequence[str]) -> list[HostPort]:
    addresses = []
    for text in endpoints:
        try:
            addresses.append(scopes.host_port(text))
        except ValueError as error:  # A typo in one endpoint must not make the others unusable.
            log.warning("ignoring an endpoint: %s", error)
    return addresses


async def _skip_reason(candidate: Connection, error: RPCError, name: str, user: str) -> str:
    """Return the reason to skip this controller. Raises a ClientError if every controller would give this error."""
    if error.code in (messages.TRY_AGAIN, messages.SUPERSEDED, messages.UNAUTHORIZED):
        return str(error)
    await candidate.close()
    if error.code == messages.REDIRECT:
        raise ClientError(f"{name} has moved to other controllers; redirects are not followed") from error
    raise ClientError(f'cannot log in to "{name}" as {user}: {error}') from error


def _has_no_quorum(error: RPCError) -> bool:
    return messages.NO_QUORUM in (error.info or {})


def _rejection_reason(entry: Entry, result: LoginResult) -> str | None:
    """Return why the client must reject a controller that has accepted its login, or None if there is no reason."""
    if result.controller_tag != f"controller-{entry.uuid}":
        return f"it belongs to another cluster ({result.controller_tag})"
    return epoch.reason_to_reject(entry.epoch, result.epoch)


def _denied_error(name: str, user: str, denials: Sequence[str], skipped: Sequence[str], error: DialError) -> Denied:
    """Return the error for a rejected login. If every address rejected it, list each reason only once."""
    reasons = [*skipped, *map(str, error.failures)]
    if len(reasons) == len(denials):
        reasons = list(dict.fromkeys(denials))
    return Denied(f'cannot log in to "{name}" as {user}: {"; ".join(reasons)}')


def _login_error(
    name: str, skipped: Sequence[str], error: DialError, remedy: str, *, not_now: bool = False
) -> ClientError:
    """Return the error for a login that failed at every address, with the reason for each address.

    If `not_now` is true, some controllers responded but are not accepting logins. The addresses are then correct, so
    the message omits `remedy`, which applies to wrong addresses.
    """
    reasons = "; ".join([*skipped, *map(str, error.failures)]) or "no known addresses"
    message = f'cannot log in to any controller of "{name}": {reasons}'
    if not_now:
        return NotNow(message)
    error_class = Untrusted if isinstance(error, dial.Untrusted) and not skipped else Unavailable
    return error_class(f"{message}; {remedy}")
