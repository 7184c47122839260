"""Encodes statements with their parameters, and defines the requests that every connection needs. No I/O."""

from __future__ import annotations

from dbaccessor import errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.wire import RequestType, Value
from dbaccessor.sql import statements
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.statements import Kind, Statement

LEADER = wire.Request(RequestType.LEADER, (0,))
MEMBERS = wire.Request(RequestType.CLUSTER, (1,))
# An empty statement that tests leadership: it needs an open database, and a node that steps down closes its databases.
STILL_LEADS = wire.Request(RequestType.EXEC_SQL, (0, ""))
_MARKS = {"COMMIT": wire.UNLOCKS, "ROLLBACK": wire.UNLOCKS}
_COUNTS = wire.encode(STILL_LEADS)


class Call:
    """A statement with its parameters, encoded once so that it can be sent repeatedly. Raises Refused."""

    def __init__(self, statement: Statement, values: tuple[Value, ...]) -> None:
        self.statement = statement
        self.params = values
        self.sql = statement.sql
        if statement.kind is Kind.READ:
            self.request = encode_query(self.sql, values)
        elif statement.returning:
            # Send it as a query, because EXEC_SQL would discard the rows. An empty statement then fetches the counts.
            self.request = encode_query(self.sql, values) + _COUNTS
        else:
            self.request = encode(wire.Request(RequestType.EXEC_SQL, (0, self.sql), values, _MARKS.get(self.sql, 0)))


class Query(Call):
    """A query. Raises Refused if the statement could change anything."""

    def __init__(self, sql: str, params: Parameters = ()) -> None:
        statement = statements.read(sql)
        if statement.kind is not Kind.READ:
            raise errors.Refused(f"{statement.verb} is not a query: run it with execute()")
        super().__init__(statement, statement.bind(params))


def encode_query(sql: str, values: tuple[Value, ...]) -> bytes:
    return encode(wire.Request(RequestType.QUERY_SQL, (0, sql), values))


def encode(request: wire.Request) -> bytes:
    """Return the bytes of a request. Raises Refused if the protocol cannot carry it."""
    try:
        return wire.encode(request)
    except wire.ProtocolError as error:
        raise errors.Refused(str(error)) from error
