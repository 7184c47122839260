"""An API client that reconnects, reads and writes in an endless loop: `python api_load.py DATA STATE`.

DATA is the directory of a registered client. A second client connects as python-libjuju does: by address, with the same
trusted authorities, and without a server name. STATE gets a `LoadReport` after each round.
"""

from __future__ import annotations

import asyncio
import ssl
import sys
from pathlib import Path

import msgspec
from cryptography import x509

from controller.api import scopes
from controller.api.client.client import Client
from controller.api.client.store import Store

KEY = "local-provider"  # Any setting that accepts many different values.


class LoadReport(msgspec.Struct):
    """The results so far. `authorities` maps each address to the signer of the last certificate seen there."""

    rounds: int = 0
    problems: list[str] = []
    authorities: dict[str, str] = {}


async def work(store: Store, seen: LoadReport) -> None:
    """Do one round. Every connection is a new one."""
    async with await Client.connect(store) as client:
        found = await client.call("Controller", 11, "ControllerConfig", None, dict)
        if seen.rounds and found["config"].get(KEY) != _value(seen.rounds):
            seen.problems.append(f"lost: round {seen.rounds}, found {found['config'].get(KEY)}")
        await client.call("Controller", 11, "ConfigSet", {"config": {KEY: _value(seen.rounds + 1)}})
    entry = store.find().entry
    trusting = ssl.create_default_context(cadata=entry.ca_cert)
    trusting.check_hostname = False
    for endpoint in entry.api_endpoints:
        address = scopes.host_port(endpoint)
        _, writer = await asyncio.open_connection(address.host, address.port, ssl=trusting)
        certificate = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
        seen.authorities[address.host] = x509.load_der_x509_certificate(certificate).issuer.rfc4514_string()
        writer.close()


def _value(number: int) -> str:
    return f"http://localhost:{number}"


async def main(data: Path, state: Path) -> None:
    store, seen = Store(data), LoadReport()
    while True:
        try:
            await work(store, seen)
        except Exception as error:
            seen.problems.append(f"round {seen.rounds + 1}: {type(error).__name__}: {error}")
        seen.rounds += 1
        new = state.with_name(f".{state.name}.new")
        new.write_bytes(msgspec.json.encode(seen))
        new.rename(state)


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1]), Path(sys.argv[2])))
