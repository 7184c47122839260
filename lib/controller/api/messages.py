"""Encodes and decodes the API's messages, in Juju's format. Pure.

Each websocket message is one JSON object: a request, which calls a method of a facade, or a response, which carries its
request's id. Both sides ignore unknown fields, so either side can be newer.
"""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from controller.api.scopes import HostPort
from dbaccessor.epoch import Epoch
from dbaccessor.support import decoding

# The largest message that a controller accepts from a client, before and after the login.
MAX_BYTES_BEFORE_LOGIN = 64 * 1024
MAX_BYTES = 1024 * 1024
MAX_ENTITIES = 200

# The API uses the protocol of this version of Juju. Juju's clients reject a controller with another major version.
SERVER_VERSION = "3.6.0"

# Juju's error codes. A client's reaction depends on the code alone.
UNAUTHORIZED = "unauthorized access"
NOT_IMPLEMENTED = "not implemented"
NOT_FOUND = "not found"
NOT_VALID = "not valid"
BAD_REQUEST = "bad request"
MODEL_NOT_FOUND = "model not found"
TRY_AGAIN = "try again"
QUOTA_EXCEEDED = "quota limit exceeded"
STOPPED = "stopped"
REDIRECT = "redirection required"
# Not a Juju code: the agent or client has seen a newer epoch of the cluster than this controller has.
SUPERSEDED = "superseded"
# An error with the code TRY_AGAIN has this key in its info if the cluster has no quorum. The value is the remedy.
NO_QUORUM = "no-quorum"


# The close reason that a controller sends to an agent to rebalance the load. It is followed by an address.
# Other versions match this text, so never reword it.
MOVE_TO = "another controller has fewer agents: move to "


class RequestFailed(Exception):
    """Base class for all errors that a request can raise."""


class RPCError(RequestFailed):
    """An error response to a request. `code` is one of the codes above, or "" if there is none."""

    def __init__(self, message: str, code: str = "", info: dict[str, Any] | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.info = info


class BadMessage(RequestFailed, ValueError):
    """The received data is not a valid message. `request_id` is the message's id, or 0 if that is unknown."""

    def __init__(self, message: str, request_id: int = 0) -> None:
        super().__init__(message)
        self.request_id = request_id


class Request(msgspec.Struct, frozen=True, rename="kebab", omit_defaults=True, kw_only=True):
    """A call of the method `request` of the facade `type`. `id` names an object of the facade, such as a watcher."""

    request_id: int
    type: str
    request: str
    version: int = 0
    id: str = ""
    params: msgspec.Raw = msgspec.Raw(b"{}")


class Response(msgspec.Struct, frozen=True, rename="kebab", omit_defaults=True, kw_only=True):
    """The response to a request. Even an error has `response`, set to {}, because python-libjuju requires it."""

    request_id: int
    response: msgspec.Raw = msgspec.Raw(b"")
    error: str = ""
    error_code: str = ""
    error_info: dict[str, Any] | None = None


class _RequestIdOnly(msgspec.Struct, frozen=True, rename="kebab"):
    request_id: int = 0


# The controllers' addresses, with one inner tuple for each controller.
Servers = tuple[tuple[HostPort, ...], ...]


class LoginParams(msgspec.Struct, frozen=True, rename="kebab", omit_defaults=True, kw_only=True):
    """A login request. Agents send agent.conf's `nonce`. Our agents and clients also send their newest epoch."""

    auth_tag: str | None = None
    credentials: str | None = None
    nonce: str | None = None
    epoch: Epoch | None = None


class FacadeVersions(msgspec.Struct, frozen=True):
    name: str
    versions: tuple[int, ...]


class UserInfo(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    display_name: str
    identity: str
    controller_access: str
    model_access: str = ""


class LoginResult(msgspec.Struct, frozen=True, rename="kebab", omit_defaults=True, kw_only=True):
    """The login response. For later connections, dial the `servers` and trust the CA certificates in `ca_cert`."""

    controller_tag: str
    server_version: str
    servers: Servers = ()
    facades: tuple[FacadeVersions, ...] = ()
    model_tag: str = ""
    public_dns_name: str = ""
    user_info: UserInfo | None = None
    epoch: Epoch | None = None
    controller_name: str = ""
    ca_cert: str = ""


class Fault(msgspec.Struct, frozen=True, omit_defaults=True):
    """The error for one entity, within a result for several entities."""

    message: str
    code: str = ""


class Nothing(msgspec.Struct, frozen=True):
    """Empty parameters, or an empty result."""


class Entity(msgspec.Struct, frozen=True):
    tag: str


# Limit the number of entities in a request, because an entity's result is much longer than its tag. Otherwise a 1 MiB
# request could produce a 100 MiB response.
SomeEntities = Annotated[tuple[Entity, ...], msgspec.Meta(max_length=MAX_ENTITIES)]


class Entities(msgspec.Struct, frozen=True):
    """The entities that a request is about. If the field is absent or null, there are none."""

    entities: SomeEntities | None = None


class ErrorResult(msgspec.Struct, frozen=True, omit_defaults=True):
    """The outcome for one entity. Without an error, the change succeeded."""

    error: Fault | None = None


class ErrorResults(msgspec.Struct, frozen=True):
    """One outcome for each entity of the request, in the same order."""

    results: tuple[ErrorResult, ...] = ()


class NotifyWatchResult(msgspec.Struct, frozen=True, omit_defaults=True):
    """The new watcher's id. The watcher reports only changes after this response, so read the current state next."""

    NotifyWatcherId: str
    error: Fault | None = None


class HostPortsResult(msgspec.Struct, frozen=True):
    servers: Servers


class BytesResult(msgspec.Struct, frozen=True):
    """The result of Machiner.CACert: the CA certificates that sign the controllers' certificates, as PEM."""

    result: bytes = b""


class EntityPassword(msgspec.Struct, frozen=True):
    tag: str
    password: str


class EntityPasswords(msgspec.Struct, frozen=True):
    """The parameters of the API methods Agent.SetPasswords and UserManager.SetPassword."""

    changes: tuple[EntityPassword, ...] = ()


class RegisterParams(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters of Registration.Complete: a registration's one-time secret, and the password to set."""

    user: str
    secret: str
    password: str


def decode_request(data: str | bytes) -> Request:
    """Return the request in one websocket message. Raises BadMessage."""
    try:
        request = decoding.from_json(data, Request)
    except msgspec.DecodeError as error:
        raise BadMessage(f"invalid request: {error}", _request_id_of(data)) from None
    if request.request_id < 1:
        raise BadMessage(f"request-id is {request.request_id}; it must be 1 or more")
    if not request.type or not request.request:
        raise BadMessage("a request must have a type and a request", request.request_id)
    return request


def decode_response(data: str | bytes) -> Response:
    try:
        return decoding.from_json(data, Response)
    except msgspec.DecodeError as error:
        raise BadMessage(f"invalid response: {error}") from None


def decode_params[T](asked: Request, kind: type[T]) -> T:
    """Return a request's parameters as `kind`. Raises RPCError with the code BAD_REQUEST, which names the bad field."""
    raw = bytes(asked.params)
    try:
        return decoding.from_json(b"{}" if raw == b"null" else raw, kind)
    except msgspec.DecodeError as error:
        raise RPCError(f"{asked.type}({asked.version}).{asked.request}: {error}", BAD_REQUEST) from None


def encode_request(number: int, type: str, version: int, name: str, id: str = "", params: Any = None) -> bytes:
    body = msgspec.Raw(b"{}" if params is None else msgspec.json.encode(params))
    return msgspec.json.encode(Request(request_id=number, type=type, version=version, request=name, id=id, params=body))


def encode_result(number: int, result: Any) -> bytes:
    return msgspec.json.encode(Response(request_id=number, response=msgspec.Raw(msgspec.json.encode(result))))


def encode_error(number: int, error: RPCError) -> bytes:
    return msgspec.json.encode(
        Response(
            request_id=number,
            response=msgspec.Raw(b"{}"),
            error=str(error) or "failed",
            error_code=error.code,
            error_info=error.info,
        )
    )


def decode_result[T](found: Response, kind: type[T]) -> T:
    """Return the result in a response. Raises RPCError for an error, and BadMessage if the result is not a `kind`."""
    if found.error:
        raise RPCError(found.error, found.error_code, found.error_info)
    try:
        return decoding.from_json(bytes(found.response) or b"{}", kind)
    except msgspec.DecodeError as error:
        raise BadMessage(f"the response is not a {kind.__name__}: {error}", found.request_id) from None


def _request_id_of(data: str | bytes) -> int:
    try:
        return max(0, decoding.from_json(data, _RequestIdOnly).request_id)
    except msgspec.DecodeError:
        return 0
