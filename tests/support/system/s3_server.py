"""Runs moto's S3 server in a separate process, on loopback with TLS. It checks the signature of every request."""

from __future__ import annotations

import contextlib
import http.server
import json
import os
import re
import select
import socket
import ssl
import subprocess
import threading
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

from charms.signer.src.companyca import CompanyCA, pem
from controller.api import external_ca

BEHIND_PROXY = "s3.example.test"  # The server's second name, which only `Tunnel` can resolve.
_PYTHON = str(Path(__file__).parents[3] / ".venv" / "bin" / "python")  # The integration suite's own lacks moto.
# moto uses the AWS libraries, which must neither find credentials on this machine nor look for them elsewhere.
_ENVIRONMENT = {
    "AWS_ACCESS_KEY_ID": "none",
    "AWS_SECRET_ACCESS_KEY": "none",
    "AWS_EC2_METADATA_DISABLED": "true",
    "INITIAL_NO_AUTH_ACTION_COUNT": "3",  # The requests that create the first user.
    "MOTO_PORT": "0",
    "S3_IGNORE_SUBDOMAIN_BUCKETNAME": "true",  # Otherwise moto takes a part of BEHIND_PROXY for the bucket.
}
_EVERYTHING = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]}


@contextlib.contextmanager
def running(folder: Path) -> Iterator[dict[str, str]]:
    """Yield the settings for a user with full access, with the key names of the s3-credentials relation."""
    authority, (key, request) = CompanyCA(), external_ca.request(["127.0.0.1", BEHIND_PROXY])
    (folder / "s3.pem").write_text(f"{authority.sign(request)['certificate']}\n{key}")
    command = [_PYTHON, "-m", "moto.server", "-H", "127.0.0.1", "-p", "0"]
    command += ["-c", str(folder / "s3.pem"), "-k", str(folder / "s3.pem")]
    trust = ssl.create_default_context(cadata=pem(authority.certificate))
    with subprocess.Popen(command, env={**os.environ, **_ENVIRONMENT}, stderr=subprocess.PIPE, text=True) as server:
        try:
            assert server.stderr is not None
            url = next(found[0] for line in server.stderr if (found := re.search(r"https://127\.0\.0\.1:\d+", line)))
            _iam(url, trust, "CreateUser")
            keys = _iam(url, trust, "CreateAccessKey")
            _iam(url, trust, "PutUserPolicy", PolicyName="all", PolicyDocument=json.dumps(_EVERYTHING))
            yield {
                "endpoint": url,
                "access-key": keys.findtext(".//{*}AccessKeyId") or "",
                "secret-key": keys.findtext(".//{*}SecretAccessKey") or "",
                "tls-ca-chain": json.dumps([pem(authority.certificate)]),
            }
        finally:
            server.terminate()


@contextlib.contextmanager
def serving(
    handler: type[http.server.BaseHTTPRequestHandler], host: str = "127.0.0.1"
) -> Iterator[http.server.HTTPServer]:
    """Yield an HTTP server, with the attribute `url`."""
    with http.server.ThreadingHTTPServer((host, 0), handler) as server:
        server.url = f"http://{host}:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server
        finally:
            server.shutdown()


class Tunnel(http.server.BaseHTTPRequestHandler):
    """An HTTP proxy that tunnels TLS to loopback ports. It counts the tunnels in its server's `tunnels` attribute."""

    def do_CONNECT(self) -> None:
        self.server.tunnels += 1
        with socket.create_connection(("127.0.0.1", int(self.path.rpartition(":")[2]))) as onward:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            other = {onward: self.connection, self.connection: onward}
            with contextlib.suppress(ConnectionError):
                while (ready := select.select(list(other), [], [], 60)[0]) and (data := ready[0].recv(1 << 16)):
                    other[ready[0]].sendall(data)


def _iam(url: str, trust: ssl.SSLContext, action: str, **values: str) -> ElementTree.Element:
    form = urllib.parse.urlencode({"Action": action, "Version": "2010-05-08", "UserName": "backup", **values})
    service = "AWS4-HMAC-SHA256 Credential=none/20260101/us-east-1/iam/aws4_request, SignedHeaders=host, Signature=0"
    request = urllib.request.Request(url, form.encode(), {"Authorization": service})
    with urllib.request.urlopen(request, timeout=20, context=trust) as answer:
        return ElementTree.fromstring(answer.read())
