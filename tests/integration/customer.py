"""Places orders in a web shop from the shop's own machine, and records those that the shop acknowledges."""

from __future__ import annotations

import json
import subprocess
import threading

from deployment import Deployment, until

# Places orders until its input closes, and prints those that the shop has acknowledged.
CUSTOMER = """
import contextlib, http.client, select, sys, uuid
while not select.select([sys.stdin], [], [], 0.1)[0]:
    with contextlib.suppress(OSError, http.client.HTTPException):
        reference = uuid.uuid4().hex
        shop = http.client.HTTPConnection("127.0.0.1", 8000, timeout=60)
        shop.request("PUT", "/orders/" + reference)
        if shop.getresponse().status == 204:
            print(reference, flush=True)
"""
LIST = """
import http.client
shop = http.client.HTTPConnection("127.0.0.1", 8000, timeout=60)
shop.request("GET", "/orders")
response = shop.getresponse()
assert response.status == 200
print(response.read().decode())
"""


class Customer:
    """A context manager that places orders on the shop's machine."""

    def __init__(self, deployment: Deployment, unit: str) -> None:
        self._deployment = deployment
        self._unit = unit
        self.acknowledged: list[str] = []

    def __enter__(self):
        command = self._deployment.machines.command(self._unit, ["python3", "-c", CUSTOMER])
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._process.stdin.close()
        self._reader.join(70)
        with self._process:
            self._process.kill()

    def _read(self) -> None:
        for line in self._process.stdout:
            self.acknowledged.append(line.strip())

    def listed(self) -> set[str]:
        response = until(
            "the list of orders", lambda: self._deployment.try_on(self._unit, "python3", "-c", LIST).stdout
        )
        return set(json.loads(response))

    def check(self, step: str) -> None:
        """Wait for new orders, and check that the shop lists every order that it has acknowledged."""
        target_count = len(self.acknowledged) + 3
        until(f"orders after {step}", lambda: len(self.acknowledged) >= target_count)
        expected = set(self.acknowledged)
        assert not expected - self.listed(), f"orders are lost after {step}"
        print(f"{self._unit} after {step}: all {len(expected)} acknowledged orders are there", flush=True)
