"""The part of LXD's REST API that the provider uses, over TLS on loopback. Its containers run nothing."""

from __future__ import annotations

import asyncio
import contextlib
import json
import platform
import ssl
import urllib.parse
from collections.abc import AsyncIterator
from typing import Any

from controller.domain.providers.lxd.project import Project
from controller.domain.providers.lxd.provider import LxdProvider
from controller.domain.providers.lxd.rest import Rest
from controller.unit.lxd_settings import LxdSettings
from dbaccessor.network.tls import cert_files, openssl
from samples.certificate_authority import TestAuthority


def key_pair() -> tuple[str, str]:
    files = TestAuthority().files("0")
    return files[cert_files.CERTIFICATE].decode(), files[cert_files.KEY].decode()


class FakeLxd:
    settings: LxdSettings

    def __init__(self) -> None:
        self.containers: dict[str, dict[str, Any]] = {}
        self.installed: set[str] = set()
        self.requests: list[str] = []
        self.image = {"fingerprint": "c0ffee", "architecture": platform.machine(), "type": "container"}
        self.command_result = (0, "")
        self.is_down = False
        self.offline: set[str] = set()  # The containers whose member of LXD's cluster is down.
        self.addresses = {"inet": "10.0.0.2"}
        self.unanswered = 0  # The request with this number is carried out, but its answer is lost.

    def provider(self, model: str = "model", cluster: str = "cluster") -> LxdProvider:
        return LxdProvider(Project(Rest(self.settings)), self.settings.image, cluster, model)

    def add(self, name: str, config: dict[str, str]) -> None:
        created = str(len(self.requests))
        self.containers[name] = {"name": name, "status": "Stopped", "created_at": created, "config": config}

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, EOFError, asyncio.CancelledError):
            head = (await reader.readuntil(b"\r\n\r\n")).decode()
            body = await reader.readexactly(int(head.partition("Content-Length: ")[2].split()[0]))
            method, target, *_ = head.split()
            self.requests.append(f"{method} {target}")
            if not self.is_down:
                answer = self._answer(method, urllib.parse.urlsplit(target).path, json.loads(body or "null"))
                if len(self.requests) != self.unanswered:
                    writer.write(f"HTTP/1.0 200 OK\r\n\r\n{answer}".encode())
        writer.transport.abort()

    def _answer(self, method: str, path: str, document: Any) -> str:
        match method, *path.split("/")[2:]:
            case "GET", "operations":
                return _result({})
            case "GET", "images", "aliases", "noble":
                return _result({"target": "c0ffee"})
            case "GET", "images", "c0ffee":
                return _result(self.image)
            case "GET", "instances":
                return _result([_bare(name) if name in self.offline else c for name, c in self.containers.items()])
            case "GET", "instances", name if name in self.offline:
                return _result(_bare(name))
            case _, "instances", name, *_ if name in self.offline:
                return json.dumps({"type": "error", "error_code": 503, "error": "the member is offline"})
            case "POST", "instances" if document["name"] in self.containers:
                return _operation("This instance already exists")
            case "POST", "instances":
                self.add(document["name"], document["config"])
                return _operation()
            case _, "instances", name, *rest if name in self.containers:
                return self._of_container(self.containers[name], " ".join([method, *rest]), document)
        return json.dumps({"type": "error", "error_code": 404, "error": "not found"})

    def _of_container(self, container: dict[str, Any], request: str, document: Any) -> str:
        name = container["name"]
        match request, container["status"]:
            case "GET" | "POST files", _:
                return _result(container)
            case "GET state", status:
                addresses = [{"family": f, "address": a, "scope": "global"} for f, a in self.addresses.items()]
                return _result({"status": status, "network": {"eth0": {"addresses": addresses}}})
            case "GET logs out", _:
                return self.command_result[1]
            case "PUT state", "Stopped" if document["action"] == "start":
                container["status"] = "Running"
            case "PUT state", "Running" if document["action"] == "stop":
                container["status"] = "Stopped"
            case "DELETE", "Stopped":
                del self.containers[name]
            case "POST exec", "Running":
                self.installed.add(name)
                output = {"1": f"/1.0/instances/{name}/logs/out"}
                return _operation(metadata={"return": self.command_result[0], "output": output})
            case _, status:
                return _operation(f"The instance is {status}")
        return _operation()


def _bare(name: str) -> dict[str, Any]:
    return {"name": name, "status": "Error", "created_at": "0001-01-01T00:00:00Z", "config": None}


def _result(metadata: object) -> str:
    return json.dumps({"type": "sync", "metadata": metadata})


def _operation(error: str = "", metadata: object = None) -> str:
    return _result({"id": "1", "status": "Failure" if error else "Success", "err": error, "metadata": metadata})


@contextlib.asynccontextmanager
async def served() -> AsyncIterator[FakeLxd]:
    lxd = FakeLxd()
    certificate, key = key_pair()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    openssl.load_chain(context, (certificate + key).encode())
    async with await asyncio.start_server(lxd.serve, "127.0.0.1", 0, ssl=context) as server:
        url = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        lxd.settings = LxdSettings(url, "machines", "noble", *key_pair(), certificate)
        yield lxd
