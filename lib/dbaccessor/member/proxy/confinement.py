"""Confines an application's connection to the database that its credential grants access to.

`open_database` relays one request at a time, until the application has opened its database and SQLite has confined the
connection (engine/src/confinement.c). From then on, `RequestFilter` only reads the header of each request.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection
from typing import Final

from dbaccessor import errors
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dqlite import local_node
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.wire import RequestType
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.member.proxy.revocation import IDLE_CLIENT_SECONDS
from dbaccessor.network import handshake
from dbaccessor.network.tls import grants
from dbaccessor.network.tls.client_limits import Access
from dbaccessor.network.tls.grants import Grant
from dbaccessor.network.tls_stream import Stream
from dbaccessor.sql import statements, values
from dbaccessor.sql.values import WORD

# (type, schema) pairs. A confirmed read asks the voters for their leader, and the leader for the members.
_QUESTIONS: Final = frozenset({(RequestType.LEADER, 0), (RequestType.CLUSTER, 0)})
_STATEMENTS: Final = frozenset(
    (kind, schema) for kind in (RequestType.EXEC_SQL, RequestType.QUERY_SQL, RequestType.SERIES) for schema in (0, 1)
)
_BEFORE_OPEN: Final = _QUESTIONS | {(RequestType.OPEN, 0)}
# A node closes the database when it loses its leadership. A second Open would then get a connection without limits.
_AFTER_OPEN: Final = _QUESTIONS | _STATEMENTS
_MAX_OPEN_BYTES: Final = 256
_FIRST_REQUEST_SECONDS: Final = 2.0
_FAILURE: Final = 0  # A response type.
_SQLITE_AUTH: Final = 23
_AND_FORBID_WRITES: Final = " AND ha_controller_forbid_writes()"  # See engine/src/read_only.c.
_IS_LISTED: Final = "SELECT count(*) FROM namespace_list WHERE namespace = ?"
_FIND_WITHDRAWN: Final = f"SELECT json_group_array(value) FROM json_each(?) WHERE value NOT IN {grants.TABLE}"


class Forbidden(ConnectionError):
    """An application sent a request that its credential does not permit. Its connection must be closed."""


async def open_database(application: Stream, node: Stream, access: Access, dqlite_id: int) -> bool:
    """Relay requests up to the first Open. Return whether the database is open and confined.

    Otherwise the application has been sent the node's error. Raises Forbidden, OSError and EOFError.
    """
    async with asyncio.timeout(IDLE_CLIENT_SECONDS):
        if await application.read_exactly(len(wire.HELLO)) != wire.HELLO:
            raise Forbidden("it does not use version 1 of the Dqlite protocol")
        await node.write(wire.HELLO)
    while True:
        async with asyncio.timeout(IDLE_CLIENT_SECONDS):
            header = await application.read_exactly(wire.HEADER.size)
            kind, size = _check_header(header, _BEFORE_OPEN, _MAX_OPEN_BYTES)
            body = await application.read_exactly(size)
            if kind == RequestType.OPEN:
                return await _open(application, node, access, body, dqlite_id)
            await application.write(await _exchange(node, header + body))
        await asyncio.sleep(0)  # A caller that pipelines many requests must not delay raft.


async def _open(application: Stream, node: Stream, access: Access, body: bytes, dqlite_id: int) -> bool:
    if not body.startswith(access.database.encode() + b"\0"):
        reason = f"this credential only grants access to the database {access.database}"
        await application.write(_encode_failure(wire.Failure(_SQLITE_AUTH, reason)))
        raise Forbidden(reason)
    failure = await _check_listed(access, dqlite_id)
    if failure is None and isinstance(access, Grant):
        failure = await _check_credential(access, dqlite_id)
    if failure is not None:
        await application.write(_encode_failure(failure))
        return False
    raw_response = await _exchange(node, wire.encode(wire.Request(RequestType.OPEN, (access.database, 0, ""))))
    response = _decode(raw_response)
    failure = response if isinstance(response, wire.Failure) else await _confine(node, access)
    await application.write(raw_response if failure is None else _encode_failure(failure))
    return failure is None


async def refuse_first_request(client: Stream, answer: handshake.Answer, reason: str) -> None:
    """Accept the client's Hello with `answer`, and fail its first request. Raises OSError and EOFError.

    A client retries a refused Hello until its deadline, and may then report only a timeout. It raises this immediately.
    """
    async with asyncio.timeout(_FIRST_REQUEST_SECONDS):
        await client.write(handshake.encode(answer))
        await client.read_exactly(len(wire.HELLO) + wire.HEADER.size)
        await client.write(_encode_failure(wire.Failure(_SQLITE_AUTH, reason)))


class RequestFilter:
    """Checks the requests that follow the Open. It buffers only an incomplete header."""

    def __init__(self) -> None:
        self._header = b""
        self._body_bytes = 0  # The number of bytes remaining in the current request.

    def feed(self, data: memoryview) -> memoryview:
        """Process the application's next bytes, and return those to forward to the node. Raises Forbidden."""
        if self._header:
            data = memoryview(self._header + data)
        start = self._body_bytes
        while start + wire.HEADER.size <= len(data):
            _, size = _check_header(data[start:], _AFTER_OPEN, wire.MAX_BODY_BYTES)
            start += wire.HEADER.size + size
        self._header = bytes(data[start:])
        self._body_bytes = max(0, start - len(data))
        return data[:start]


def _check_header(header: bytes | memoryview, allowed: frozenset[tuple[int, int]], max_bytes: int) -> tuple[int, int]:
    """Return the request's type and the size of its body. Raises Forbidden."""
    words, kind, schema, _mark = wire.HEADER.unpack_from(header)
    if (kind, schema) not in allowed:
        raise Forbidden(f"a request of type {kind} is not permitted here")
    if not 0 < words * WORD <= max_bytes:
        raise Forbidden(f"a request is empty or larger than {max_bytes} bytes")
    return kind, words * WORD


async def _check_listed(access: Access, dqlite_id: int) -> wire.Failure | None:
    """Return a failure unless the cluster lists the database. Dqlite would create it, and no backup would have it.

    After a restore, a grant can outlive its database until the next hook. A client retries after NOT_FOUND.
    """
    database = access.database
    match await _query_controller(dqlite_id, _IS_LISTED, database):
        case wire.RowsPart(rows=((1,),), done=True):
            return None
        case wire.Failure() as failure:
            return _retryable(failure, "the database list")
        case wire.RowsPart(rows=((0,),), done=True) if not isinstance(access, Grant):
            remedy = "create it on a member, or issue a certificate for another database"
            return wire.Failure(_SQLITE_AUTH, f"this certificate's database {database} does not exist: {remedy}")
        case _:
            return wire.Failure(
                errors.NOT_FOUND, f"the cluster has no database {database}: see the controllers' status"
            )


async def _check_credential(grant: Grant, dqlite_id: int) -> wire.Failure | None:
    """Return a failure unless the cluster's data accepts the credential. After a restore, a hook may confirm it."""
    withdrawn = await find_withdrawn([grant], dqlite_id)
    if isinstance(withdrawn, wire.Failure):
        return _retryable(withdrawn, "the list of credentials")
    if not withdrawn:
        return None
    reason = f"this credential for {grant.database} was revoked, or a restore has suspended it"
    return wire.Failure(errors.NOT_FOUND, f"{reason}: see the controllers' status")


async def find_withdrawn(candidates: Collection[Grant], dqlite_id: int) -> set[Grant] | wire.Failure:
    """Return the grants that `grants.TABLE` does not list, or the node's failure. Raises OSError and EOFError."""
    digests = {grant: grants.digest(grant.database, grant.authority) for grant in candidates}
    match await _query_controller(dqlite_id, _FIND_WITHDRAWN, json.dumps(list(digests.values()))):
        case wire.RowsPart(rows=((str(withdrawn),),), done=True):
            return {grant for grant, digest in digests.items() if digest in withdrawn}
        case wire.Failure() as failure:
            return set() if f"no such table: {grants.TABLE}" in failure.message else failure
        case _:
            return wire.Failure(errors.NOT_FOUND, "the node's response is incomplete")


async def _query_controller(dqlite_id: int, sql: str, parameter: str) -> wire.Response | None:
    with await local_node.open_socket(dqlite_id) as node_socket:
        node = Stream(node_socket)
        open_request = wire.Request(RequestType.OPEN, (CONTROLLER, 0, ""))
        response = _decode(await _exchange(node, wire.HELLO + wire.encode(open_request)))
        if isinstance(response, wire.Failure):
            return response
        return _decode(await _exchange(node, wire.encode(wire.Request(RequestType.QUERY_SQL, (0, sql), (parameter,)))))


def _retryable(failure: wire.Failure, subject: str) -> wire.Failure:
    if failure.code == errors.NOT_LEADER:
        return failure
    return wire.Failure(errors.NOT_FOUND, f"cannot read {subject} right now: {failure.message}")


async def _confine(node: Stream, access: Access) -> wire.Failure | None:
    """Confine the open connection, or return the node's failure."""
    max_pages = (access.max_mib << 20) // size_limits.PAGE_BYTES
    sql = f"SELECT {statements.CONFINE_FUNCTION}(?){_AND_FORBID_WRITES if access.is_read_only else ''}"
    request = wire.Request(RequestType.QUERY_SQL, (0, sql), (max_pages,))
    match _decode(await _exchange(node, wire.encode(request))):
        case wire.RowsPart(rows=((1,),), done=True):
            return None
        case wire.Failure() as failure:
            return failure
        case _:
            raise Forbidden("the node did not confirm the connection's limits")


async def _exchange(node: Stream, request: bytes) -> bytes:
    await node.write(request)
    header = await node.read_exactly(wire.HEADER.size)
    return header + await node.read_exactly(wire.HEADER.unpack(header)[0] * WORD)


def _decode(message: bytes) -> wire.Response | None:
    decoder = wire.Decoder()
    decoder.feed(message)
    return decoder.next()


def _encode_failure(failure: wire.Failure) -> bytes:
    body = values.encode_u64(failure.code) + values.encode_text(failure.message)
    return wire.HEADER.pack(len(body) // WORD, _FAILURE, 0, 0) + body
