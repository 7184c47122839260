"""A cluster whose controllers run on separate hosts, which can be partitioned with DROP rules."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path

from clusters.loopback import Cluster
from dbaccessor.modes import Mode
from localjuju.hosts.network import Cut, Network
from localjuju.state import spaces


class CutCluster(Cluster):
    """A cluster whose controllers have separate hosts on one bridge. Use it in a new network namespace."""

    def __init__(self, root: Path, *, mode: Mode = Mode.CHARM, prefix: str = "10.88.0") -> None:
        super().__init__(root, tls=True, mode=mode)
        # Additional environment variables, by controller.
        self.variables: dict[int, dict[str, str]] = {}
        self._prefix = prefix
        self._hosted: dict[int, subprocess.Popen[str]] = {}
        self._topology = spaces.Topology()
        self._topology.add_subnet(f"{prefix}.0/24", spaces.ALPHA)
        self._network = Network(self._topology)
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        asyncio.run(self._network.start())

    def __exit__(self, *why: object) -> None:
        super().__exit__(*why)
        for host in self._hosted.values():
            host.kill()
            host.communicate()

    def address(self, n: int) -> str:
        return f"{self._prefix}.{10 + n}"

    def enter(self, n: int) -> list[str]:
        if n not in self._hosted:
            self._boot(n)
        variables = [f"{name}={value}" for name, value in self.variables.get(n, {}).items()]
        return ["nsenter", "--target", str(self._hosted[n].pid), "--net", "--", "env", *variables]

    def _boot(self, n: int) -> None:
        script = "ip link set lo up && echo up && exec sleep infinity"
        host = self._hosted[n] = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", "--", "unshare", "--net", "sh", "-c", script],
            stdout=subprocess.PIPE,
            text=True,
        )
        assert host.stdout is not None
        assert host.stdout.readline() == "up\n", f"the host of controller {n} did not come up"
        self._topology.add_address(n, f"{self.address(n)}/24")
        asyncio.run(self._network.connect(n, host.pid))

    def cut(self, n: int, way: str) -> None:
        """Cut host n off from all others. The direction is `both`, `out` (outgoing only) or `in` (incoming only)."""
        others = frozenset(self._hosted) - {n}
        cut = Cut(others, frozenset({n}), one_way=True) if way == "in" else Cut(frozenset({n}), others, way == "out")
        asyncio.run(self._network.cut(cut))

    def limit_uplink(self, n: int, mbit: int | None, queue_ms: int = 100) -> None:
        """Limit the rate at which host n sends, or remove the limit."""
        limit = f"tbf rate {mbit}mbit burst 20kb latency {queue_ms}ms"
        change = f"add dev eth0 root {limit}" if mbit else "delete dev eth0 root"
        subprocess.run([*self.enter(n), "tc", "qdisc", *change.split()], check=True)

    def heal(self) -> None:
        asyncio.run(self._network.heal(None))
