"""Flow 1, hop 1: what the kernel knows about this machine's addresses -> which of them do not identify this machine.

Such an address exists on other machines too, or may move or expire. `mark` records this on an address from network-get.
`parse` is pure, and takes the JSON output of `ip`. An interface with a name such as docker0 counts as a container
network, unless it is a bridge that connects this machine with others.
"""

from __future__ import annotations

import logging
import re
import subprocess
from collections.abc import Container, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

import msgspec

from addresses.bindaddress import Candidate

logger = logging.getLogger(__name__)

_COMMAND = ("ip", "-json", "-details", "address")
_TIMEOUT_SECONDS = 5.0
_ROUTES = Path("/proc/net/route")

# The kinds of bridge ports that containers and virtual machines use. Any other port connects the bridge with another
# machine.
_GUEST_PORTS = ("veth", "tun", "dummy")
# RFC 5798 reserves these MAC prefixes for virtual routers. Programs such as keepalived create a separate interface with
# such a MAC address for the IP address that several machines share.
_VRRP_HARDWARE = ("00:00:5e:00:01:", "00:00:5e:00:02:")
_CONTAINER_NETWORK = re.compile(
    r"(?:docker|podman|cni-podman|cni|cbr|lxdbr|incusbr|lxcbr|virbr|mpqemubr|fan-|flannel\.?|kube-ipvs)\d+"
    r"|docker_gwbridge|kube-bridge|br-[0-9a-f]{12}"
)


@dataclass(frozen=True)
class OwnAddresses:
    """Which of this machine's addresses do not identify it, each with the reason.

    - `everywhere`: addresses that other machines have, too
    - `passing`: addresses that may move to another machine, expire, or lead nowhere now
    - `bridged`: addresses on a bridge that connects this machine with others, whatever the bridge's name is
    """

    everywhere: Mapping[str, str] = field(default_factory=dict[str, str])
    passing: Mapping[str, str] = field(default_factory=dict[str, str])
    bridged: Container[str] = frozenset()

    def mark(self, candidate: Candidate) -> Candidate:
        """Return the candidate with `everywhere` and `passing` set: the reasons not to use its address."""
        address = candidate.address
        everywhere = self.everywhere.get(address, "")
        if address not in self.bridged and _CONTAINER_NETWORK.fullmatch(candidate.interface):
            everywhere = everywhere or "in a network of containers"
        return replace(candidate, everywhere=everywhere, passing=self.passing.get(address, ""))


class _Address(msgspec.Struct):
    local: str = ""
    secondary: bool = False
    temporary: bool = False
    deprecated: bool = False
    tentative: bool = False
    dadfailed: bool = False

    @property
    def passing(self) -> str:
        flags = ("secondary", "temporary", "deprecated", "tentative", "dadfailed")
        return next((flag for flag in flags if getattr(self, flag)), "")


class _Kind(msgspec.Struct):
    info_kind: str = ""


class _Link(msgspec.Struct):
    ifname: str = ""
    address: str = ""
    operstate: str = ""
    master: str = ""
    linkinfo: _Kind = msgspec.field(default_factory=_Kind)
    addr_info: tuple[_Address, ...] = ()


def read() -> OwnAddresses:
    """Ask the kernel which addresses do not identify this machine. If that fails, the result is empty."""
    try:
        shown = subprocess.run(_COMMAND, capture_output=True, check=True, timeout=_TIMEOUT_SECONDS).stdout
        return parse(shown, _ROUTES.read_text())
    except (OSError, subprocess.SubprocessError, msgspec.DecodeError) as error:
        logger.warning("cannot read this machine's addresses from the kernel: %s", error)
        return OwnAddresses()


def parse(shown: bytes | str, routes: str = "") -> OwnAddresses:
    """Return what the output of `ip -json -details address` and /proc/net/route say. Raises msgspec.DecodeError."""
    links = msgspec.json.decode(shown, type=tuple[_Link, ...])
    connected = {link.master for link in links if link.linkinfo.info_kind not in _GUEST_PORTS} | _with_gateway(routes)
    everywhere: dict[str, str] = {}
    passing: dict[str, str] = {}
    bridged: set[str] = set()
    for link in links:
        is_bridge = link.linkinfo.info_kind == "bridge"
        for address in link.addr_info:
            if is_bridge and link.ifname not in connected:
                everywhere[address.local] = "on a bridge inside this machine"
            elif is_bridge:
                bridged.add(address.local)
            elif link.address.startswith(_VRRP_HARDWARE):
                everywhere[address.local] = "a virtual router's"
            if why := address.passing or ("down" if link.operstate in ("DOWN", "LOWERLAYERDOWN") else ""):
                passing[address.local] = why
    return OwnAddresses(everywhere, passing, frozenset(bridged))


def _with_gateway(routes: str) -> set[str]:
    """Return interfaces with a route to a gateway. A container bridge has none, because this machine is its gateway."""
    rows = [line.split() for line in routes.splitlines()[1:]]
    return {row[0] for row in rows if len(row) > 2 and row[2] != "00000000"}
