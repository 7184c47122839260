"""The provider contract, for the fake and the local provider, and the errors of the local provider's client."""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import gc
import ipaddress
import json
import socket
import ssl
import warnings
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from contracts import provider_contract
from controller.domain.providers import local
from controller.domain.providers.interface import Archive, File, Gone, NotDone, Provider, Refused, Spec, TryAgain
from controller.domain.providers.local import Endpoint, LocalProvider, parse_ca, parse_url, warning_for
from fakes.fake_provider import FakeCloud, FakeProvider
from fakes.hostless_cloud import NoHosts, served
from localjuju.provider.cloud import Full, LaunchFailed
from localjuju.provider.cloud_log import read


@pytest.mark.parametrize("check", provider_contract.LOCAL_CHECKS, ids=lambda c: c.__name__)
def test_in_memory_provider_satisfies_the_contract(check):
    async def story() -> None:
        cloud = FakeCloud()
        cloud.start_seconds = 0.01
        await check(lambda tag: FakeProvider(cloud, tag))

    asyncio.run(story())


@pytest.mark.parametrize("check", provider_contract.LOCAL_CHECKS, ids=lambda c: c.__name__)
def test_local_provider_satisfies_the_contract(tmp_path: Path, check):
    async def story() -> None:
        async with served(tmp_path / "cloud.log") as url:
            await check(lambda tag: LocalProvider(url, {"model": tag}, "the contract"))

    asyncio.run(story())


def test_provider_receives_the_whole_spec(tmp_path: Path):
    hosts = NoHosts()
    spec = Spec("m-1", (File("/var/lib/a", "ü\n", 0o644),), (Archive("/var/lib/b", b"\0\1"),), ("x.service",))

    async def story() -> None:
        async with served(tmp_path / "cloud.log", hosts) as url:
            await LocalProvider(url, {"model": "m", "controller": "c"}, "me").start(provider_contract.fresh(), spec)

    asyncio.run(story())
    assert hosts.specs == [
        {
            "hostname": "m-1",
            "tags": {"model": "m", "controller": "c"},
            "files": [{"path": "/var/lib/a", "text": "ü\n", "mode": 0o644}],
            "archives": [{"folder": "/var/lib/b", "base64": "AAE="}],
            "services": ["x.service"],
        }
    ]


def test_full_cloud_and_failed_launch_are_retryable_and_logged(tmp_path: Path):
    hosts, one = NoHosts(), provider_contract.fresh()
    hosts.troubles = [Full("all places are taken"), LaunchFailed("no power"), OSError("no space left")]

    async def story() -> None:
        async with served(tmp_path / "cloud.log", hosts) as url:
            provider = LocalProvider(url, {}, "controller 1, token 0.7")
            for reason, kind in (("all places", NotDone), ("no power", TryAgain), ("no space left", TryAgain)):
                with pytest.raises(kind, match=reason):
                    await provider.start(one, Spec("m"))
            await provider.start(one, Spec("m"))
            await provider.stop(one)

    asyncio.run(story())
    log = list(read(tmp_path / "cloud.log"))
    assert [e["event"] for e in log if not e["event"].startswith("asked")] == [
        *("start", "failed") * 3,
        *("start", "running", "stop", "stopped"),
    ]
    assert {e["by"] for e in log if e["event"] == "asked-start"} == {"controller 1, token 0.7"}


def test_instance_that_dies_is_permanently_gone(tmp_path: Path):
    hosts, one = NoHosts(), provider_contract.fresh()

    async def story() -> None:
        async with served(tmp_path / "cloud.log", hosts) as url:
            provider = LocalProvider(url, {}, "")
            await provider.start(one, Spec("m"))
            next(iter(hosts.up.values())).set()
            async with asyncio.timeout(5):
                while await provider.list():
                    await asyncio.sleep(0.01)
            assert (await provider_contract.refusal(provider.start(one, Spec("m")))).__name__ == "Gone"

    asyncio.run(story())
    assert list(read(tmp_path / "cloud.log"))[-2]["event"] == "lost"


@pytest.mark.parametrize(
    ("url", "end"),
    [
        ("http://10.77.0.1:17999", Endpoint("10.77.0.1", 17999)),
        ("http://[fd00::1]:80/", Endpoint("fd00::1", 80)),
        ("https://cloud:443", Endpoint("cloud", 443, tls=True)),
        ("unix:///run/cloud", Endpoint(path="/run/cloud")),
    ],
)
def test_parse_url_accepts_http_https_and_unix(url: str, end: Endpoint):
    assert parse_url(url) == end


@pytest.mark.parametrize(
    "url",
    [
        "",
        "10.77.0.1:17999",
        "http://10.77.0.1",
        "ftp://a:1",
        "http://a:99999",
        "https://a:1/x",
        "https://u:p@a:1",
        "https://:p@a:1",
    ],
)
def test_parse_url_refuses_other_forms(url: str):
    with pytest.raises(ValueError):
        parse_url(url)


@pytest.mark.parametrize(
    ("url", "warns"),
    [("http://10.77.0.1:1", True), ("https://10.77.0.1:1", False), ("http://127.0.0.1:1", False), ("unix:///x", False)],
)
def test_address_gets_a_warning_if_secrets_would_be_sent_unencrypted(url: str, warns: bool):
    assert ("unencrypted" in (warning_for(url) or "")) is warns


def test_https_provider_is_verified_against_the_ca(tmp_path: Path, monkeypatch):
    monkeypatch.setattr(ssl, "create_default_context", loading := Mock(wraps=ssl.create_default_context))
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "provider")])
    now = datetime.datetime.now(datetime.UTC)
    address = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
    made = x509.CertificateBuilder(name, name, key.public_key(), 1, now, now + datetime.timedelta(days=1))
    ca = made.add_extension(address, critical=False).sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)
    secret = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    (tmp_path / "pem").write_bytes(ca + secret)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "pem")

    async def story() -> None:
        async def converse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b'HTTP/1.1 200 OK\r\nContent-Length: 16\r\n\r\n{"instances":[]}')
            writer.close()

        async with await asyncio.start_server(converse, "127.0.0.1", 0, ssl=context) as server:
            url = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            for _ in range(5):
                assert await LocalProvider(url, {}, "", ca.decode()).list() == ()
            assert loading.call_count <= 2, "not for each request, but a new period may have begun"
            with pytest.raises(NotDone, match="certificate"):
                await LocalProvider(url, {}, "").list()

    asyncio.run(story())
    with pytest.raises(match="in PEM format"):
        parse_ca("no certificate")
    with pytest.raises(match="private key"):
        parse_ca((ca + secret).decode())


@pytest.mark.parametrize(
    ("answer", "kind"),
    [
        (b"", TryAgain),
        (b"nonsense\r\n\r\n", TryAgain),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n", TryAgain),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}", TryAgain),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 50\r\n\r\n{}", TryAgain),
        (b"HTTP/1.1 500 Oops\r\nContent-Length: 4\r\n\r\nOops", TryAgain),
        (b"HTTP/1.1 404 No\r\nContent-Length: 2\r\n\r\nNo", NotDone),
        (b"HTTP/1.1 400 No\r\nContent-Length: 2\r\n\r\nNo", TryAgain),
        (b'HTTP/1.1 400 No\r\nContent-Length: 14\r\n\r\n{"reason":"x"}', Refused),
        (b'HTTP/1.1 400 No\r\nContent-Length: 14\r\n\r\n{"reason":"\xff"}', TryAgain),
        (b'HTTP/1.1 200 OK\r\nContent-Length: 9999\r\n\r\n{"later":' + 9990 * b"[", TryAgain),
        (b'HTTP/1.1 410 No\r\nContent-Length: 14\r\n\r\n{"reason":"x"}', Gone),
    ],
)
def test_bad_responses_map_to_provider_errors(answer: bytes, kind: type):
    async def story() -> None:
        async def converse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(answer)
            writer.close()

        async with await asyncio.start_server(converse, "127.0.0.1", 0) as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            assert await provider_contract.refusal(LocalProvider(url, {}, "").list()) is kind

    asyncio.run(story())


def test_timeout_raises_try_again_and_missing_socket_not_done(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(local, "LIST_SECONDS", 0.2)

    async def story() -> None:
        async def converse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            try:
                await reader.read()
            except ConnectionError:
                pass
            finally:
                writer.close()

        async with await asyncio.start_unix_server(converse, tmp_path / "s"):
            provider: Provider = LocalProvider(f"unix://{tmp_path}/s", {}, "")
            with pytest.raises(TryAgain, match="did not respond within 0.2 s") as silence:
                await provider.list()
            assert type(silence.value) is TryAgain, "a sent request may have been carried out"
        with pytest.raises(NotDone, match="nobody"):
            await LocalProvider(f"unix://{tmp_path}/nobody", {}, "").list()

    asyncio.run(story())


def test_cancel_is_immediate_when_the_provider_does_not_read():
    async def story() -> None:
        async def converse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await gone.wait()
            writer.close()
            with contextlib.suppress(OSError):
                await writer.wait_closed()
            ended.set()

        gone, ended = asyncio.Event(), asyncio.Event()
        # So little is read ahead that most of what is sent stays with the sender.
        async with await asyncio.start_server(converse, "127.0.0.1", 0, limit=1024) as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            spec = Spec("m", archives=(Archive("/var/lib/x", bytes(16 << 20)),))
            asking = asyncio.create_task(LocalProvider(url, {}, "").start(provider_contract.fresh(), spec))
            await asyncio.sleep(0.2)
            asking.cancel()
            _, late = await asyncio.wait([asking], timeout=2)
            gone.set()
            await ended.wait()
            assert not late

    asyncio.run(story())


def test_service_answers_malformed_requests_with_a_reason(tmp_path: Path):
    async def ask(url: str, request: bytes) -> tuple[int, dict[str, Any]]:
        end = parse_url(url)
        reader, writer = await asyncio.open_connection(end.host, end.port)
        writer.write(request)
        writer.write_eof()
        head, _, body = (await reader.read()).partition(b"\r\n\r\n")
        writer.close()
        return int(head.split()[1]), json.loads(body)

    async def story() -> None:
        async with served(tmp_path / "cloud.log") as url:
            for request in (
                b"nonsense\r\n\r\n",
                b"PUT /v1/instances/a HTTP/1.1\r\nContent-Length: x\r\n\r\n",
                b"PUT /v1/instances/a HTTP/1.1\r\nContent-Length: 2\r\n\r\n[]",
                b"PUT /v1/instances/a HTTP/1.1\r\nContent-Length: 1\r\n\r\n{",
            ):
                status, document = await ask(url, request)
                assert (status, document["error"], bool(document["reason"])) == (400, "BadSpec", True)
            assert (await ask(url, b"POST /v2 HTTP/1.1\r\n\r\n"))[0] == 404

    asyncio.run(story())


async def _as_it_is_accepted(caller: socket.socket) -> None:
    """Resume in the loop iteration that starts the task of the connection accepted in the previous one."""
    loop = asyncio.get_running_loop()
    accepted = loop.create_future()
    loop.call_soon(accepted.set_result, None)
    await accepted


async def _as_it_waits_for_the_rest(caller: socket.socket) -> None:
    caller.sendall(b"GET /v1/instances HTTP/1.1\r\n")
    async with asyncio.timeout(10):
        while not any("serve_connection" in repr(task) for task in asyncio.all_tasks()):
            await asyncio.sleep(0)
    await asyncio.sleep(0)


@pytest.mark.parametrize("moment", [_as_it_is_accepted, _as_it_waits_for_the_rest])
def test_stopped_service_leaves_no_socket_open(
    tmp_path: Path, moment: Callable[[socket.socket], Coroutine[Any, Any, None]]
):
    async def story() -> None:
        async with served(tmp_path / "cloud.log") as url:
            end = parse_url(url)
            caller.connect((end.host, end.port))
            await moment(caller)

    gc.collect()  # What earlier tests have left must not count.
    with warnings.catch_warnings(record=True) as found, socket.socket() as caller:
        warnings.simplefilter("always")
        asyncio.run(story())
        gc.collect()

        assert [str(w.message) for w in found] == []
        caller.settimeout(5)
        with contextlib.suppress(ConnectionResetError):
            assert caller.recv(1) == b""
