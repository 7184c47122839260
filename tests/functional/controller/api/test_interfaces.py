"""Interfaces read over netlink in the test's own network namespace, compared with `ip -j addr`."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

LIB = Path(__file__).parents[4] / "lib"

STORY = """
set -e
ip link set lo up
ip link add dev eth9 type veth peer name far9
ip link add dev asleep type veth peer name far8
ip link add dev lxdbr0 type bridge
ip address add 10.9.0.5/24 dev eth9
ip address add 10.9.0.6/24 dev eth9
ip address add fd09::5/64 dev eth9 nodad
ip address add 10.77.0.5/24 dev asleep
ip address add 10.0.3.1/24 dev lxdbr0
ip link set eth9 up
ip link set far9 up
ip link set lxdbr0 up
ip link add dev guests up type bridge
ip link add dev guest1 up master guests type veth peer name inner1
ip address add 10.0.4.1/24 dev guests
ip link add dev virbr7 up type bridge
ip link add dev uplink up master virbr7 type veth peer name far7
ip address add 10.8.0.5/24 dev virbr7
ip route add default via 10.8.0.1 dev virbr7
"$PYTHON" - <<'PYTHON'
import json
from controller.api import interfaces
found = interfaces.current()
print(json.dumps({
    "all": {i.name: sorted(str(a) for a in i.addresses) for i in found},
    "afar": interfaces.reachable_addresses(found),
    "inside": [str(n) for n in interfaces.container_networks(found)],
}))
PYTHON
ip -j address show up
"""


@pytest.mark.needs("namespaces")
def test_netlink_addresses_match_the_ip_command():
    done = subprocess.run(
        ["unshare", "--net", "bash", "-c", STORY],
        env={**os.environ, "PYTHON": sys.executable, "PYTHONPATH": str(LIB)},
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    ours, theirs = map(json.loads, done.stdout.splitlines())

    # Without link-local ones: their duplicate detection may end between the two questions.
    assert {name: [a for a in found if not a.startswith("fe80")] for name, found in ours["all"].items()} == {
        link["ifname"]: sorted(f"{a['local']}/{a['prefixlen']}" for a in link["addr_info"] if a["scope"] != "link")
        for link in theirs
        if link
    }
    assert set(ours["all"]) == {"lo", "eth9", "far9", "lxdbr0", "guests", "guest1", "virbr7", "uplink"}
    assert ours["afar"] == ["10.8.0.5", "10.9.0.5", "10.9.0.6", "fd09::5"]
    assert [n for n in ours["inside"] if not n.startswith("fe80")] == ["10.0.3.0/24"], "controllers may be the guests"
