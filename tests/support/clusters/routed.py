"""Controllers that this machine's containers can dial: each has a network namespace, with this machine as its router.

The machine must forward IPv4, which LXD switches on for its bridges.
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
        """Create the networks of so many controllers."""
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
        # The priority is that of the charm's service. Without it, booting containers cause elections.
        return ["nice", "-n", "-10", "nsenter", f"--net=/run/netns/{self._namespaces[n]}"]


def _ip(words: str, *, check: bool = True) -> None:
    subprocess.run(["ip", *words.split()], check=check, timeout=60)
