"""A fake of the LXD REST API subset that the provider uses, over TLS on loopback. Its containers run nothing.

Its status codes and operations follow the source of LXD 5.21.7 and 6.9, but its error messages do not.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import platform
import re
import ssl
import urllib.parse
from collections.abc import AsyncIterator
from http import HTTPStatus
from typing import Any

from controller.domain.providers.lxd.project import Project
from controller.domain.providers.lxd.provider import LxdProvider
from controller.domain.providers.lxd.rest import Rest
from controller.unit.lxd_settings import LxdSettings
from dbaccessor.network.tls import cert_files, openssl
from samples.certificate_authority import TestAuthority

FINGERPRINT = "c0ffee00" * 8

Answer = tuple[int, str]


def key_pair() -> tuple[str, str]:
    files = TestAuthority().files("0")
    return files[cert_files.CERTIFICATE].decode(), files[cert_files.KEY].decode()


class FakeLxd:
    settings: LxdSettings

    def __init__(self) -> None:
        self.containers: dict[str, dict[str, Any]] = {}
        self.installed: set[str] = set()
        self.requests: list[str] = []
        self.image = {"fingerprint": FINGERPRINT, "architecture": platform.machine(), "type": "container"}
        self.command_result = (0, "")
        self.is_down = False
        self.offline: set[str] = set()  # Containers whose LXD cluster member is down.
        self.busy: set[str] = set()  # Containers that LXD is still creating.
        self.addresses = {"inet": "10.0.0.2"}
        self.unanswered = 0  # The request with this number takes effect, but its response is lost.
        self._operations: list[dict[str, Any]] = []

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
                code, answer = self._answer(method, urllib.parse.urlsplit(target).path, json.loads(body or "null"))
                if len(self.requests) != self.unanswered:
                    writer.write(f"HTTP/1.0 {code} {HTTPStatus(code).phrase}\r\n\r\n{answer}".encode())
        writer.transport.abort()

    def _answer(self, method: str, path: str, document: Any) -> Answer:
        match method, *path.split("/")[2:]:
            case "GET", "operations", number:
                return _result(self._operations[int(number)])
            case "GET", "operations", number, "wait":
                ended = self._operations[int(number)]
                return (200, _error(500, ended["err"])[1]) if ended["err"] else _result(ended)
            case "GET", "images", "aliases", "noble":
                return _result({"target": FINGERPRINT})
            case "GET", "images", prefix if not re.fullmatch("[0-9a-f]{12,64}", prefix):
                return _error(400, "this cannot be the beginning of a fingerprint")
            case "GET", "images", prefix if FINGERPRINT.startswith(prefix):
                return _result(self.image)
            case "GET", "instances":
                return _result([_bare(name) if name in self.offline else c for name, c in self.containers.items()])
            case "GET", "instances", name if name in self.offline:
                return _result(_bare(name))
            case _, "instances", name, *_ if name in self.offline:
                return _error(503, "the member is offline")
            case "POST", "instances" if document["name"] in self.containers:
                return self._operation("the instance already exists")
            case "POST", "instances":
                self.add(document["name"], document["config"])
                return self._operation()
            case _, "instances", name, *rest if name in self.containers:
                return self._of_container(self.containers[name], " ".join([method, *rest]), document)
        return _error(404, "not found")

    def _of_container(self, container: dict[str, Any], request: str, document: Any) -> Answer:
        name = container["name"]
        match request, container["status"]:
            case "GET" | "POST files", _:
                return _result(container)
            case "GET state", status:
                addresses = [{"family": f, "address": a, "scope": "global"} for f, a in self.addresses.items()]
                return _result({"status": status, "network": {"eth0": {"addresses": addresses}}})
            case "GET logs exec-output out", _:
                return 200, self.command_result[1]
            case "PUT state" | "DELETE", _ if name in self.busy:
                return self._operation("the instance is busy with its creation")
            case "PUT state", "Stopped" if document["action"] == "start":
                container["status"] = "Running"
            case "PUT state", "Running" | "Ready" if document["action"] == "stop":
                container["status"] = "Stopped"
            case "DELETE", "Stopped":
                del self.containers[name]
            case "POST exec", "Running" | "Ready":
                self.installed.add(name)
                output = {"1": f"/1.0/instances/{name}/logs/exec-output/out"}
                return self._operation(metadata={"return": self.command_result[0], "output": output})
            case "PUT state", status:
                return self._operation(f"the instance is {status}")
            case _, status:
                return _error(400, f"the instance is {status}")
        return self._operation()

    def _operation(self, error: str = "", metadata: object = None) -> Answer:
        """Respond with a running operation, whose outcome needs another request. As in LXD 6, it lists no resources."""
        running = {"id": str(len(self._operations)), "status": "Running", "err": "", "resources": {}, "metadata": {}}
        outcome = {"status": "Failure" if error else "Success", "err": error, "metadata": metadata}
        self._operations.append(running | outcome)
        return 202, json.dumps({"type": "async", "metadata": running})


def _bare(name: str) -> dict[str, Any]:
    return {"name": name, "status": "Error", "created_at": "0001-01-01T00:00:00Z", "config": None}


def _result(metadata: object) -> Answer:
    return 200, json.dumps({"type": "sync", "metadata": metadata})


def _error(code: int, reason: str) -> Answer:
    return code, json.dumps({"type": "error", "error_code": code, "error": reason, "metadata": None})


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
