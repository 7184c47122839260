"""Controllers that this machine's containers can reach. Each has a network namespace routed through this machine.

The machine must have IPv4 forwarding enabled, which LXD does for its bridges.
"""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from clusters.loopback import Cluster


class RoutedCluster(Cluster):
    """Controller n has the network 10.213.n.0/24, so only one such cluster can run on a machine."""

    ROUTER = "10.213.0.1"

    def __init__(self, root: Path) -> None:
        super().__init__(root, tls=True)
        self._namespaces: list[str] = []

    def connect(self, count: int) -> None:
        """Create the networks for this many controllers."""
        for n in range(count):
            name = f"hac{os.getpid()}-{n}"
            _ip(f"netns add {name}")
            self._namespaces.append(name)
            _ip(f"link add {name} up type veth peer name eth0 netns {name}")
            _ip(f"address add 10.213.{n}.1/24 dev {name}")
            _ip(f"-n {name} link set lo up")
            _ip(f"-n {name} link set eth0 up")
            self.add_address(n, 2)
            _ip(f"-n {name} route add default via 10.213.{n}.1")

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        for name in self._namespaces:
            _ip(f"link delete {name}", check=False)
            _ip(f"netns delete {name}")

    def add_address(self, n: int, host: int) -> str:
        address = f"10.213.{n}.{host}"
        _ip(f"-n {self._namespaces[n]} address add {address}/24 dev eth0")
        return address

    def address(self, n: int) -> str:
        return f"10.213.{n}.2"

    def enter(self, n: int) -> list[str]:
        # Use the same priority as the charm's service. Otherwise, booting containers triggers elections.
        return ["nice", "-n", "-10", "nsenter", f"--net=/run/netns/{self._namespaces[n]}"]


def _ip(words: str, *, check: bool = True) -> None:
    subprocess.run(["ip", *words.split()], check=check, timeout=60)
