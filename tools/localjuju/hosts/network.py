"""Creates a run's network: a bridge per subnet, a veth pair per host device, and cuts (partitions) between hosts.

Everything is in the run's network namespace, which has no route to the outside. A cut silently drops packets on the
bridge, like a broken network, so established connections hang instead of being reset.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from localjuju.state import spaces

# Used in place of a machine number for the run's own namespace, where `shell` and clients run.
OUTSIDE = -1

_RULES = """
table bridge localjuju {
 set between { type ifname . ifname; }
 set inward { type ifname; }
 set outward { type ifname; }
 chain forwarding {
  type filter hook forward priority 0; policy accept;
  iifname . oifname @between counter drop
 }
 chain incoming {
  type filter hook input priority 0; policy accept;
  iifname @inward counter drop
 }
 chain outgoing {
  type filter hook output priority 0; policy accept;
  oifname @outward counter drop
 }
}
"""


class NetworkFailed(Exception):
    """An ip or nft command failed. The message includes its output."""


@dataclass(frozen=True)
class Cut:
    """Drops packets from `sources` to `targets`, and in the other direction too unless `one_way` is set.

    If `targets` is None, the targets are all units that are not in `sources`.
    """

    sources: frozenset[int]
    targets: frozenset[int] | None
    one_way: bool = False

    def pairs(self, machines: set[int]) -> set[tuple[int, int]]:
        """Return the (from, to) pairs that this cut drops among `machines`."""
        targets = machines - self.sources if self.targets is None else self.targets
        forward_pairs = {(s, t) for s in self.sources for t in targets if s != t}
        return forward_pairs if self.one_way else forward_pairs | {(t, s) for s, t in forward_pairs}

    def without(self, machine: int) -> Cut | None:
        """Return what remains of this cut after healing one machine, or None if nothing remains."""
        sources = self.sources - {machine}
        targets = None if self.targets is None else self.targets - {machine}
        return Cut(sources, targets, self.one_way) if sources and (targets is None or targets) else None


async def command(*argv: str, stdin: str = "") -> str:
    """Run a program with a deadline, and return its output. Raises NetworkFailed."""
    process = await asyncio.create_subprocess_exec(
        *argv,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        async with asyncio.timeout(20):
            out, _ = await process.communicate(stdin.encode())
    except TimeoutError:
        process.kill()
        await process.wait()
        raise NetworkFailed(f"{' '.join(argv)} timed out after 20 s") from None
    text = out.decode(errors="replace").strip()
    if process.returncode:
        raise NetworkFailed(f"{' '.join(argv)}: {text or process.returncode}")
    return text


class Network:
    """Creates the network that a Topology describes, applying one change at a time."""

    def __init__(self, topology: spaces.Topology) -> None:
        self._topology = topology
        self._lock = asyncio.Lock()
        self._bridges: set[str] = set()
        self._wired: dict[int, set[str]] = {}
        self.cuts: list[Cut] = []

    async def start(self) -> None:
        # The order matters. On Linux 6.18, a bridge table that was created before the first bridge never sees a packet.
        await self.sync_subnets()
        await command("nft", "-f", "-", stdin=_RULES)

    async def sync_subnets(self) -> None:
        """Create the missing bridges."""
        async with self._lock:
            lines = []
            for subnet in self._topology.subnets:
                bridge = subnet.bridge
                if bridge in self._bridges:
                    continue
                dad = " nodad" if subnet.cidr.version == 6 else ""
                lines += [
                    f"link add {bridge} type bridge forward_delay 0 mcast_snooping 0",
                    f"addr add {subnet.gateway} dev {bridge}{dad}",
                    f"link set {bridge} up",
                ]
                self._bridges.add(bridge)
            if lines:
                await command("ip", "-batch", "-", stdin="\n".join(lines) + "\n")

    async def connect(self, machine: int, pid: int) -> None:
        """Connect a host that has just booted to all of its subnets. `pid` is the host's first process."""
        await self.sync_subnets()
        async with self._lock:
            for port in self._wired.pop(machine, set()):
                # The namespace of the previous host may still exist, and hold the other end.
                await _remove_port(port)
        await self.sync_devices(machine, pid)

    async def sync_devices(self, machine: int, pid: int) -> None:
        """Create the missing devices and addresses of a running host."""
        await self.sync_subnets()
        async with self._lock:
            wired_ports = self._wired.setdefault(machine, set())
            outer, inner = [], []
            for device in self._topology.devices.get(machine, []):
                port = port_name(machine, device)
                if port not in wired_ports:
                    outer += [
                        f"link add {port} type veth peer name {device.name} address {device.mac} netns {pid}",
                        f"link set {port} master {device.subnet.bridge} up",
                    ]
                    wired_ports.add(port)
                for address in device.addresses:
                    dad = " nodad" if address.version == 6 else ""
                    inner.append(f"addr replace {address} dev {device.name}{dad}")
                inner.append(f"link set {device.name} up")
            if outer:
                await command("ip", "-batch", "-", stdin="\n".join(outer) + "\n")
            if inner:
                enter = ("nsenter", "--target", str(pid), "--net", "--")
                await command(*enter, "ip", "-batch", "-", stdin="\n".join(inner) + "\n")
            await self._apply_cuts()

    async def disconnect(self, machine: int) -> None:
        """Remove the host's devices, and its cuts."""
        async with self._lock:
            for port in self._wired.pop(machine, set()):
                await _remove_port(port)
            self.cuts = [remaining_cut for c in self.cuts if (remaining_cut := c.without(machine))]
            await self._apply_cuts()

    async def cut(self, cut: Cut) -> None:
        async with self._lock:
            self.cuts.append(cut)
            await self._apply_cuts()

    async def heal(self, machines: set[int] | None) -> None:
        """Undo all cuts, or only those of these machines."""
        async with self._lock:
            remaining_cuts = [] if machines is None else self.cuts
            for machine in machines or ():
                remaining_cuts = [remaining_cut for c in remaining_cuts if (remaining_cut := c.without(machine))]
            self.cuts = remaining_cuts
            await self._apply_cuts()

    async def _apply_cuts(self) -> None:
        """Rebuild all rules in one transaction, so that a cut also covers devices that were added after it."""
        ports = {m: sorted(wired_ports) for m, wired_ports in self._wired.items()}
        dropped = {p for c in self.cuts for p in c.pairs(set(ports))}
        between = {f'"{s}" . "{t}"' for a, b in dropped for s in ports.get(a, ()) for t in ports.get(b, ())}
        inward = {f'"{p}"' for a, b in dropped if b == OUTSIDE for p in ports.get(a, ())}
        outward = {f'"{p}"' for a, b in dropped if a == OUTSIDE for p in ports.get(b, ())}
        text = ""
        for name, elements in (("between", between), ("inward", inward), ("outward", outward)):
            text += f"flush set bridge localjuju {name}\n"
            if elements:
                text += f"add element bridge localjuju {name} {{ {', '.join(sorted(elements))} }}\n"
        await command("nft", "-f", "-", stdin=text)


def port_name(machine: int, device: spaces.Device) -> str:
    """Return the name of the bridge end of a device's veth pair. The kernel allows 15 characters."""
    return f"u{machine}e{device.name.removeprefix('eth')}"


async def _remove_port(port: str) -> None:
    """Remove the device if it exists. The kernel also removes it, some time after the host goes down."""
    try:
        await command("ip", "link", "delete", port)
    except NetworkFailed:
        if await _port_exists(port):
            raise


async def _port_exists(port: str) -> bool:
    try:
        await command("ip", "link", "show", port)
    except NetworkFailed:
        return False
    return True
