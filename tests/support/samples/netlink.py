"""The bodies of netlink messages about interfaces and addresses, as the kernel sends them."""

import ipaddress
import socket
import struct

UP, DOWN = 0x1, 0x0


def attribute(kind: int, data: bytes) -> bytes:
    length = 4 + len(data)
    return struct.pack("=HH", length, kind) + data + bytes(-length % 4)


def link(index: int, name: str, flags: int = UP, *, kind: str = "", master: int = 0, mac: str = "") -> bytes:
    attributes = {3: name.encode() + b"\0", 4: bytes(4), 1: bytes.fromhex(mac.replace(":", ""))}
    attributes |= {10: struct.pack("=I", master), 18: attribute(1, kind.encode() + b"\0")}
    return struct.pack("=BxHiII", 0, 1, index, flags, 0) + b"".join(attribute(*pair) for pair in attributes.items())


def address(index: int, text: str, *, flags: int = 0, peer: str = "") -> bytes:
    own = ipaddress.ip_interface(text)
    family = socket.AF_INET if own.version == 4 else socket.AF_INET6
    head = struct.pack("=BBBBI", family, own.network.prefixlen, flags & 0xFF, 0, index)
    if own.version == 6:
        body = attribute(1, own.ip.packed)
    else:
        body = attribute(1, ipaddress.ip_address(peer or str(own.ip)).packed) + attribute(2, own.ip.packed)
    return head + body + attribute(8, struct.pack("=I", flags))
