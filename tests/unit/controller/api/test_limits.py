"""The source of a connection is the range of addresses that a single machine can use."""

from __future__ import annotations

import pytest

from controller.api.limits import source_of


@pytest.mark.parametrize(
    ("one", "another", "same"),
    [
        ("2001:db8::1", "2001:db8::2", True),
        ("2001:db8::1", "2001:db8::ffff:ffff:ffff:ffff", True),
        ("2001:db8::1", "2001:db8:0:1::1", False),
        ("10.0.0.1", "10.0.0.1", True),
        ("10.0.0.1", "10.0.0.2", False),
        ("::ffff:10.0.0.1", "10.0.0.1", True),
        ("::ffff:10.0.0.1", "::ffff:10.0.0.2", False),
        ("::1", "::ffff:10.0.0.1", False),
        ("fe80::1%eth0", "fe80::2", True),
        ("?", "?", True),
        ("?", "10.0.0.1", False),
    ],
)
def test_source_is_an_ipv4_address_or_an_ipv6_network(one: str, another: str, same: bool):
    assert (source_of(one) == source_of(another)) is same
