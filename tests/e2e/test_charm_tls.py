"""The real charm under TLS: units form a cluster, refuse peers without a certificate, and replace their authority."""

from __future__ import annotations

import json
import sys
from typing import Any

import pytest

from clusters.charm_run import APP, has_voters
from localjuju.client import Client

TLS = "/var/lib/ha-controller/tls"
# What somebody without a certificate gets who speaks the preamble in clear: all that comes, as hexadecimal digits.
KNOCK = """
import socket, sys
with socket.create_connection((sys.argv[1], 17666), timeout=10) as stream:
    stream.sendall(b"HAC1" + (2).to_bytes(4, "little") + b"{}")
    got = b""
    while part := stream.recv(4096):
        got += part
print(got.hex())
"""


def read(client: Client, unit: int, name: str) -> str:
    done = client.exec(f"{APP}/{unit}", ["cat", f"{TLS}/{name}"])
    assert done.returncode == 0, done.stderr
    return done.stdout


def pki(client: Client, unit: int) -> dict[str, Any]:
    """What the leader published about certificates, as this unit reads it."""
    (relation,) = client.call("show-unit", unit=f"{APP}/{unit}")[f"{APP}/{unit}"]["relation-info"]
    published: dict[str, Any] = json.loads(relation["application-data"]["certificates"])
    return published


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_tls_cluster_rotates_its_authority_after_a_lost_unit(three_units: Client):
    """The last test of the shared units, since it removes one."""
    client = three_units
    status = client.wait(lambda status: has_voters(status, 3), 60, "three voters")

    # One authority, and a key and a certificate for each.
    before = pki(client, 0)
    assert {read(client, n, "ca.pem") for n in range(3)} == {"".join(before["trusted"])}
    assert len({read(client, n, "key.pem") for n in range(3)}) == 3
    for n in range(3):
        assert read(client, n, "cert.pem").startswith(before["issued"][str(n)]["certificate"])
        modes = client.exec(f"{APP}/{n}", ["sh", "-c", f"stat -c %a {TLS}/*"]).stdout.split()
        assert set(modes) == {"600"}

    # Somebody without a certificate hears one sentence and nothing else.
    ip = status["applications"][APP]["units"][f"{APP}/1"]["public-address"]
    heard = bytes.fromhex(client.exec(f"{APP}/0", [sys.executable, "-c", KNOCK, ip]).stdout.strip())
    assert b"this member requires TLS" in heard
    answer = json.loads(heard[8:])
    assert not answer.pop("accepted")
    assert answer.pop("reason")
    assert answer.pop("workers") == {
        "ready": True,
        "problem": None,
        "note": None,
        "job-problem": None,
        "provider-problem": None,
    }, "only the default"
    assert not any(answer.values()), "a peer without a certificate must learn nothing about the members"

    def replaced(_: dict[str, Any]) -> bool:
        now = pki(client, 0)
        return now["authority"] != before["authority"] and len(now["trusted"]) == 1

    # An operator replaces the authority, and then a lost unit does.
    (rotated,) = client.call("run", unit=f"{APP}/leader", action="rotate-certificates").values()
    assert rotated["status"] == "completed", rotated
    client.wait(replaced, 60, "the authority to be replaced on an operator's word")
    client.wait_settled()
    before = pki(client, 0)
    assert client.wait(lambda status: has_voters(status, 3), 60, "three voters, under the new authority")

    client.call("remove-unit", units=[f"{APP}/2"], force=True, no_wait=True)
    client.wait(lambda status: has_voters(status, 2), 240, "two voters")
    client.wait(replaced, 120, "the new authority to be the only one")
    client.wait_settled()
    after = pki(client, 0)
    for n in range(2):
        assert read(client, n, "ca.pem") == after["trusted"][0]
        assert read(client, n, "retired.pem").startswith(before["trusted"][0])
    assert client.wait(lambda status: has_voters(status, 2), 60, "two voters, under the new authority")
