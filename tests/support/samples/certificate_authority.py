"""Certificates for tests, from a test CA that is created by the same code that the leader unit runs."""

from __future__ import annotations

import datetime
import ssl
from pathlib import Path

from dbaccessor.network.tls import cert_files, signing
from dbaccessor.network.tls.client_limits import ClientLimits
from dbaccessor.network.tls.tls_contexts import Contexts, Peer

NOW = datetime.datetime.now(datetime.UTC)


class TestAuthority:
    """A CA and the ones that it replaced. `write` creates a directory that a controller can use."""

    __test__ = False

    def __init__(self, now: datetime.datetime = NOW) -> None:
        self.now = now
        self.current = signing.found(now)
        self.trusted = [self.current.certificate]
        self.retired: list[str] = []

    def rotate(self, *, retire: bool = False) -> None:
        """Create a new CA. With `retire`, the earlier ones are no longer trusted."""
        self.current = signing.succeed(self.current, self.now, 8)
        if retire:
            self.retired = [*self.trusted, *self.retired]
            self.trusted = []
        self.trusted = [self.current.certificate, *self.trusted]

    def files(
        self, controller_id: str, now: datetime.datetime | None = None, limits: ClientLimits | None = None
    ) -> dict[str, bytes]:
        """Return a controller's files, with a new key. `now` is the time of signing."""
        key = signing.new_key()
        leaf = signing.sign(self.current, signing.request(key), controller_id, now or self.now, limits)
        texts = {
            cert_files.CA: "".join(self.trusted),
            cert_files.CERTIFICATE: leaf + "".join(self.current.chain),
            cert_files.KEY: key,
            cert_files.RETIRED: "".join(self.retired),
        }
        return {name: text.encode() for name, text in texts.items()}

    def write(
        self,
        directory: Path,
        controller_id: str,
        now: datetime.datetime | None = None,
        limits: ClientLimits | None = None,
    ) -> Path:
        """Write, or replace, the files of a controller. Return the directory."""
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name, content in self.files(controller_id, now, limits).items():
            put(directory / name, content)
        return directory


def put(path: Path, content: bytes) -> None:
    """Replace one file as the charm does: atomically, and readable only by its owner."""
    temporary = path.with_name(f".{path.name}.new")
    temporary.touch(mode=0o600)
    temporary.chmod(0o600)
    temporary.write_bytes(content)
    temporary.rename(path)


def run_handshake(caller: Contexts, called: Contexts) -> tuple[Peer, Peer]:
    """Return the peer identities that the client and the server see.

    Raises the first side's ssl.SSLError on failure.
    """
    inward, outward = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = caller.client.wrap_bio(inward, outward)
    server = called.server.wrap_bio(outward, inward, server_side=True)
    for _ in range(3):
        for side in (client, server):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue
    return caller.identify(client), called.identify(server)
