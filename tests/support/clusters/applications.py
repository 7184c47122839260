"""Fixtures for a three-member cluster, and for applications that connect to it with their own credentials."""

import contextlib
import itertools
import socket

import pytest

from clusters.loopback import Cluster
from dbaccessor import __version__
from dbaccessor.client.sync.dialing import read_exactly
from dbaccessor.dqlite.protocol import base_connection, wire
from dbaccessor.dqlite.protocol.wire import RequestType
from dbaccessor.network import handshake
from dbaccessor.network.handshake import Answer, Hello
from dbaccessor.network.tls import grants, signing
from dbaccessor.network.tls.client_limits import ClientLimits
from dbaccessor.network.tls.tls_contexts import Keyring
from dbaccessor.sql import time_zone
from dbaccessor.standalone.program import clusters
from samples.certificate_authority import NOW, put

MEMBERS = range(3)
NUMBERS = itertools.count()
# Every request in libdqlite's protocol.h, with valid fields, and one that it does not have.
REQUESTS = {
    "leader": (0, (0,)),
    "client": (1, (7,)),
    "heartbeat": (2, (7,)),
    "open": (3, ("controller", 0, "")),
    "prepare": (4, (0, "SELECT 1")),
    "exec": (5, (0,)),
    "query": (6, (0,)),
    "finalize": (7, (0,)),
    "exec-sql": (8, (0, "CREATE TABLE created (x)")),
    "query-sql": (9, (0, "SELECT 1")),
    "interrupt": (10, (0,)),
    "connect": (11, (7, "controller-7-7")),
    "add": (12, (7, "controller-7-7")),
    "assign": (13, (7, 0)),
    "remove": (14, (7,)),
    "dump": (15, ("controller",)),
    "cluster": (16, (1,)),
    "transfer": (17, (7,)),
    "describe": (18, (0,)),
    "weight": (19, (7,)),
    "unknown": (20, (0,)),
    "series": (128, (0, "CREATE TABLE created (x)"), (1, 0)),
}


class Link:
    """A raw connection that uses a credential, without any of the client's checks."""

    def __init__(self, stream):
        self.stream = stream

    def greet(self, hello):
        self.stream.sendall(handshake.encode(hello))
        length = handshake.body_length(read_exactly(self.stream, handshake.HEADER.size))
        return handshake.decode(Answer, read_exactly(self.stream, length))

    def send(self, data):
        """Return the whole response, or None if the member closes the connection instead."""
        decoder = wire.Decoder()
        with contextlib.suppress(EOFError, ConnectionError):
            self.stream.sendall(data)
            while True:
                header = read_exactly(self.stream, 8)
                decoder.feed(header + read_exactly(self.stream, 8 * wire.HEADER.unpack(header)[0]))
                if getattr(response := decoder.next(), "done", True):
                    return response
        return None

    def ask(self, kind, fields, parameters=()):
        return self.send(wire.encode(wire.Request(kind, fields, parameters)))

    def execute(self, sql, *parameters):
        return self.ask(RequestType.EXEC_SQL, (0, sql), parameters)

    def query(self, sql, *parameters):
        return self.ask(RequestType.QUERY_SQL, (0, sql), parameters)


def elected_leader(cluster):
    """Wait for a leader and return it. On a busy machine, a member may briefly have none."""
    leader = None

    def is_known():
        nonlocal leader
        leader = cluster.leader(0)
        return leader is not None

    cluster.wait(is_known, "a leader")
    return leader


class Application:
    """An application with a new credential in `folder`, for a new database."""

    def __init__(self, cluster, folder, stack, *, is_listed=True):
        self.cluster = cluster
        self.folder = folder
        self.database = f"app-{next(NUMBERS)}"
        if is_listed:
            cluster.add_application(self.database)
        self._stack = stack
        self._keyring = Keyring(folder)
        credential = signing.new_application_credential(NOW)
        self.grant = grants.Grant(self.database, credential.authority, max_mib=1, max_connections=20)
        folder.mkdir()
        put(folder / "ca.pem", "".join([*cluster.authority.trusted, credential.authority]).encode())
        put(folder / "cert.pem", credential.certificate.encode())
        put(folder / "key.pem", credential.key.encode())
        put(folder / "members", ",".join(map(cluster.address, MEMBERS)).encode())

    def dial(self):
        plain = socket.create_connection((self.cluster.address(elected_leader(self.cluster)), 17666), 10)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        context = self._keyring.current().client
        return Link(self._stack.enter_context(context.wrap_socket(plain)))

    def call(self, purpose, **claims):
        link = self.dial()
        identity = link.greet(Hello(purpose="identity"))
        claims.setdefault("version", __version__)
        hello = Hello(purpose=purpose, cluster_uuid=identity.cluster_uuid, epoch=identity.epoch, **claims)
        return link, link.greet(hello)

    def client(self, **claims):
        link, answer = self.call("client", **claims)
        assert answer.accepted, answer.reason
        link.stream.sendall(wire.HELLO)
        return link

    def opened(self, **claims):
        link = self.client(**claims)
        assert link.ask(RequestType.OPEN, (self.database, 0, "")) == wire.Empty()
        return link

    def reader(self):
        link = self.opened()
        link.query(base_connection.DECLARE_READER, time_zone.current())
        return link


class LimitedClient(Application):
    """A client with a limited certificate in `folder`, which the cluster's authority has signed."""

    def __init__(self, cluster, folder, stack, database, *, is_read_only):
        self.cluster = cluster
        self.folder = cluster.authority.write(folder, "", limits=ClientLimits(database, is_read_only))
        self.database = database
        self._stack = stack
        self._keyring = Keyring(folder)
        put(folder / "members", ",".join(map(cluster.address, MEMBERS)).encode())


def publish(cluster, *granted, content=None):
    for n in MEMBERS:
        put(cluster.state_dir(n) / "tls" / grants.FILE_NAME, content or grants.render(granted))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("a"), block=117, tls=True) as cluster:
        cluster.program = ["-m", "programs.slow_query_controllerd"]
        cluster.form(len(MEMBERS))
        yield cluster
        assert all(map(cluster.alive, MEMBERS))


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        stack.callback(clusters.close_all)
        yield stack


@pytest.fixture
def shop(cluster, tmp_path, stack):
    elected_leader(cluster)
    application = Application(cluster, tmp_path / "shop", stack)
    publish(cluster, application.grant)
    return application
