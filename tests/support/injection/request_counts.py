"""Counts the requests that this process sends to nodes."""

from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.connection import Connection

_STATEMENTS = (wire.RequestType.EXEC_SQL, wire.RequestType.QUERY_SQL, wire.RequestType.SERIES)


def watch(monkeypatch):
    """Return a list that receives the size of each request with SQL from now on."""
    sizes = []
    for driver in (SyncConnection, Connection):

        def send(connection, data, send=driver.send):
            offset = 0
            while offset < len(data):
                words, kind, *_ = wire.HEADER.unpack_from(data, offset)
                offset += wire.HEADER.size + words * wire.WORD
                sizes.extend([words * wire.WORD] * (kind in _STATEMENTS))
            send(connection, data)

        monkeypatch.setattr(driver, "send", send)
    return sizes
