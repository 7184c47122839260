"""Address scopes and their priority: a table of examples, and properties of all of them."""

from __future__ import annotations

from collections.abc import Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from controller.api import scopes
from controller.api.scopes import HostPort, Purpose, Scope

V4, V6, NAME = "ipv4", "ipv6", "hostname"
PUBLIC, CLOUD, FAN, MACHINE, LINK, UNKNOWN = (
    Scope.PUBLIC,
    Scope.LOCAL_CLOUD,
    Scope.LOCAL_FAN,
    Scope.LOCAL_MACHINE,
    Scope.LINK_LOCAL,
    Scope.UNKNOWN,
)

TABLE = [
    # RFC 1918, and its edges from both sides.
    ("10.0.0.0", V4, CLOUD),
    ("10.0.0.1", V4, CLOUD),
    ("10.255.255.255", V4, CLOUD),
    ("9.255.255.255", V4, PUBLIC),
    ("11.0.0.0", V4, PUBLIC),
    ("172.15.255.255", V4, PUBLIC),
    ("172.16.0.0", V4, CLOUD),
    ("172.31.255.255", V4, CLOUD),
    ("172.32.0.0", V4, PUBLIC),
    ("192.167.255.255", V4, PUBLIC),
    ("192.168.0.0", V4, CLOUD),
    ("192.168.255.255", V4, CLOUD),
    ("192.169.0.0", V4, PUBLIC),
    # This machine.
    ("127.0.0.1", V4, MACHINE),
    ("127.255.255.254", V4, MACHINE),
    ("126.255.255.255", V4, PUBLIC),
    ("128.0.0.0", V4, PUBLIC),
    ("::1", V6, MACHINE),
    # This link.
    ("169.254.0.1", V4, LINK),
    ("169.254.169.254", V4, LINK),
    ("169.253.255.255", V4, PUBLIC),
    ("169.255.0.0", V4, PUBLIC),
    ("224.0.0.1", V4, LINK),
    ("fe80::1", V6, LINK),
    ("fe80::1%eth0", V6, LINK),
    ("febf:ffff::1", V6, LINK),
    ("fec0::1", V6, PUBLIC),
    ("ff01::1", V6, LINK),
    ("ff02::1", V6, LINK),
    # The fan, up to the broadcast address, which has no scope.
    ("240.0.0.1", V4, FAN),
    ("250.1.2.3", V4, FAN),
    ("255.255.255.254", V4, FAN),
    ("255.255.255.255", V4, UNKNOWN),
    # Unique local IPv6.
    ("fc00::1", V6, CLOUD),
    ("fd12:3456:789a::1", V6, CLOUD),
    ("fdff:ffff:ffff:ffff:ffff:ffff:ffff:ffff", V6, CLOUD),
    ("fbff::1", V6, PUBLIC),
    ("fe00::1", V6, PUBLIC),
    # An IPv4 address in IPv6 clothes is what it is underneath; other embeddings are not looked into.
    ("::ffff:10.0.0.1", V4, CLOUD),
    ("::ffff:a00:1", V4, CLOUD),
    ("::ffff:127.0.0.1", V4, MACHINE),
    ("::ffff:169.254.1.1", V4, LINK),
    ("::ffff:8.8.8.8", V4, PUBLIC),
    ("::ffff:240.0.0.1", V4, FAN),
    ("::ffff:0.0.0.0", V4, UNKNOWN),
    ("64:ff9b::a00:1", V6, PUBLIC),
    ("2002:a00:1::1", V6, PUBLIC),
    ("::10.0.0.1", V6, PUBLIC),
    # Public, also where Python says "private" or "reserved".
    ("8.8.8.8", V4, PUBLIC),
    ("1.1.1.1", V4, PUBLIC),
    ("223.255.255.255", V4, PUBLIC),
    ("100.64.0.1", V4, PUBLIC),
    ("100.127.255.254", V4, PUBLIC),
    ("192.0.2.1", V4, PUBLIC),
    ("198.18.0.1", V4, PUBLIC),
    ("198.51.100.7", V4, PUBLIC),
    ("203.0.113.9", V4, PUBLIC),
    ("2001:db8::1", V6, PUBLIC),
    ("2600:1f18::1", V6, PUBLIC),
    ("2001:4860:4860::8888%eth1", V6, PUBLIC),
    # Unspecified and multicast.
    ("0.0.0.0", V4, UNKNOWN),
    ("::", V6, UNKNOWN),
    ("239.1.1.1", V4, UNKNOWN),
    ("224.0.1.1", V4, UNKNOWN),
    ("ff0e::1", V6, UNKNOWN),
    # Names, and what only looks like an address.
    ("controller.example.com", NAME, UNKNOWN),
    ("localhost", NAME, UNKNOWN),
    ("ip6-localhost", NAME, UNKNOWN),
    ("10.0.0.1.example.com", NAME, UNKNOWN),
    ("10.0.0", NAME, UNKNOWN),
    ("10.0.0.256", NAME, UNKNOWN),
    ("010.0.0.1", NAME, UNKNOWN),
    ("10.0.0.1%eth0", NAME, UNKNOWN),
    ("10.0.0.1/24", NAME, UNKNOWN),
    ("[::1]", NAME, UNKNOWN),
    ("", NAME, UNKNOWN),
]
IDS = [row[0] or "empty" for row in TABLE]
LITERALS = [row[0] for row in TABLE]


def test_table_has_sixty_or_more_distinct_addresses():
    assert len({row[0] for row in TABLE}) == len(TABLE) >= 60


@pytest.mark.parametrize(("value", "kind", "scope"), TABLE, ids=IDS)
def test_type_and_scope(value: str, kind: str, scope: Scope):
    assert (scopes.type_of(value), scopes.scope_of(value)) == (kind, scope)


EVERY_KIND = (
    "127.0.0.1",
    "::1",
    "169.254.1.1",
    "fe80::1",
    "controller.example.com",
    "2001:db8::1",
    "8.8.8.8",
    "240.0.0.1",
    "fd00::1",
    "10.0.0.1",
)


@pytest.mark.parametrize(
    ("purpose", "ordered"),
    [
        (
            Purpose.CLOUD_LOCAL,
            ("10.0.0.1", "fd00::1", "240.0.0.1", "8.8.8.8", "controller.example.com", "2001:db8::1"),
        ),
        (
            Purpose.PUBLIC,
            ("8.8.8.8", "2001:db8::1", "10.0.0.1", "fd00::1", "240.0.0.1", "controller.example.com"),
        ),
        (
            Purpose.MACHINE_OR_CLOUD_LOCAL,
            (
                "127.0.0.1",
                "10.0.0.1",
                "::1",
                "fd00::1",
                "240.0.0.1",
                "8.8.8.8",
                "controller.example.com",
                "2001:db8::1",
            ),
        ),
    ],
)
def test_prioritised_orders_addresses_by_purpose(purpose: Purpose, ordered: tuple[str, ...]):
    assert prioritised(EVERY_KIND, purpose) == ordered


def prioritised(values: Iterable[str], purpose: Purpose) -> tuple[str, ...]:
    return tuple(server.host for server in scopes.prioritised([HostPort(v, 1) for v in values], purpose))


@given(st.lists(st.sampled_from(LITERALS)), st.sampled_from(Purpose))
def test_prioritised_keeps_usable_addresses_and_the_order_within_tiers(values: list[str], purpose: Purpose):
    ordered = prioritised(values, purpose)

    assert sorted(ordered) == sorted(v for v in values if prioritised([v], purpose))
    assert prioritised(ordered, purpose) == ordered
    for like in set(ordered):
        same = [
            v
            for v in values
            if (scopes.scope_of(v), scopes.type_of(v)) == (scopes.scope_of(like), scopes.type_of(like))
        ]
        assert [v for v in ordered if v in same] == same


@pytest.mark.parametrize(
    "value", ["0.0.0.0", "::", "239.1.1.1", "ff0e::1", "255.255.255.255", "127.0.0.1", "fe80::1", ""]
)
def test_unspecified_multicast_loopback_and_link_local_cannot_be_dialled(value: str):
    assert not scopes.can_be_dialled(value)


@pytest.mark.parametrize("value", ["10.0.0.1", "fd00::1", "240.0.0.1", "8.8.8.8", "controller.example.com"])
def test_cloud_fan_public_and_named_hosts_can_be_dialled(value: str):
    assert scopes.can_be_dialled(value)


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("10.0.0.1:17070", "10.0.0.1", 17070),
        ("[fd00::1]:17070", "fd00::1", 17070),
        ("[fe80::1%eth0]:1", "fe80::1%eth0", 1),
        ("controller.example.com:65535", "controller.example.com", 65535),
    ],
)
def test_host_and_port_survive_the_round_trip(text: str, host: str, port: int):
    assert scopes.host_port(text) == HostPort(host, port)
    assert str(scopes.host_port(text)) == text


@pytest.mark.parametrize(
    "text",
    [
        "",
        "10.0.0.1",
        "10.0.0.1:",
        ":17070",
        "10.0.0.1:0",
        "10.0.0.1:65536",
        "10.0.0.1:x",
        "10.0.0.1:-1",
        "10.0.0.1:١",
        "fd00::1",
        "fd00::1:17070",
        "[]:1",
        "[10.0.0.1]:1",
    ],
)
def test_invalid_hostport_is_refused_and_quoted(text: str):
    with pytest.raises(ValueError) as refused:
        scopes.host_port(text)

    assert repr(text) in str(refused.value)
