"""Subnets, spaces, network-get's output, and which packets a cut drops."""

import asyncio
import ipaddress

import pytest

from localjuju.hosts import network
from localjuju.hosts.network import OUTSIDE, Cut
from localjuju.state import spaces


@pytest.fixture
def topology():
    topology = spaces.Topology()
    topology.add_subnet("10.77.0.0/24", "alpha")
    topology.add_address(0, "10.77.0.0/24")
    return topology


def test_only_a_new_subnet_adds_a_device(topology):
    topology.add_subnet("10.88.0.0/24", "db")

    topology.add_address(0, "10.88.0.5/24")
    topology.add_address(0, "10.77.0.200/24")

    assert {d.name: [str(a) for a in d.addresses] for d in topology.devices[0]} == {
        "eth0": ["10.77.0.10/24", "10.77.0.200/24"],
        "eth1": ["10.88.0.5/24"],
    }


def _seen(topology, space):
    return [str(a.ip) for device in topology.bound(0, space) for a in device.addresses]


def test_a_space_sees_its_own_subnets_and_alpha_the_preferred_address_too(topology):
    topology.add_address(0, "10.88.0.5/24")
    topology.add_address(0, "10.77.0.200/24")
    assert _seen(topology, "alpha") == ["10.77.0.10", "10.77.0.200", "10.88.0.5"], "without spaces it has every subnet"

    topology.add_subnet("10.88.0.0/24", "db")
    assert _seen(topology, "alpha") == ["10.77.0.10", "10.77.0.200"]
    assert _seen(topology, "db") == ["10.88.0.5"]

    topology.add_subnet("10.77.0.0/24", "front")
    assert _seen(topology, "alpha") == ["10.77.0.10"], "the preferred one, which is in another space"


def test_error_for_missing_address_names_the_machines_spaces(topology):
    topology.add_subnet("10.88.0.0/24", "db")
    topology.add_address(0, "10.88.0.5/24")

    assert topology.missing(0, "db") == ""
    assert topology.missing(0, "web") == 'machine "0" has no devices in space "web", only spaces "alpha", "db"'


def test_network_get_gives_subnets_without_host_bits(topology):
    info = spaces.network_info(topology.bound(0, "alpha"))

    (address,) = info["bind-addresses"][0]["addresses"]
    assert address == {"hostname": "", "value": "10.77.0.10", "address": "10.77.0.10", "cidr": "10.77.0.0/24"}
    ipaddress.ip_network(address["cidr"])  # As ops does; it raises on host bits.
    assert info["ingress-addresses"] == ["10.77.0.10"]
    assert info["egress-subnets"] == ["10.77.0.10/32"]


def test_ipv6_subnets_are_supported(topology):
    topology.add_subnet("fd00:77::/64", "six")

    _, address = topology.add_address(0, "fd00:77::/64")

    assert str(address) == "fd00:77::a/64"


@pytest.mark.parametrize(
    ("cidr", "reason"),
    [
        ("10.77.0.10/24", "in use"),
        ("10.77.0.1/24", "in use"),
        ("nonsense", "not an address"),
        ("1.2.3.4.5/8", "not an"),
    ],
)
def test_impossible_addresses_are_refused(topology, cidr, reason):
    with pytest.raises(spaces.BadNetwork, match=reason):
        topology.add_address(0, cidr)


def test_overlapping_subnets_are_refused_and_a_known_one_moves(topology):
    with pytest.raises(spaces.BadNetwork, match="overlaps"):
        topology.add_subnet("10.77.0.128/25", "db")

    topology.add_subnet("10.77.0.0/24", "db")

    assert topology.subnets[0].space == "db"


def test_full_subnet_is_reported(topology):
    topology.add_subnet("10.99.0.0/28", "tiny")
    for machine in range(5):
        topology.add_address(machine, "10.99.0.0/28")

    with pytest.raises(spaces.BadNetwork, match="no free addresses"):
        topology.add_address(5, "10.99.0.0/28")


class TestCut:
    def test_a_group_is_cut_from_all_others_and_not_from_itself(self):
        assert Cut(frozenset({0, 1}), None).pairs({0, 1, 2}) == {(0, 2), (2, 0), (1, 2), (2, 1)}

    def test_a_unit_added_later_is_cut_off_from_the_group_too(self):
        cut = Cut(frozenset({0}), None)

        assert (3, 0) in cut.pairs({0, 3}) and (0, 3) in cut.pairs({0, 3})

    def test_one_way_drops_one_direction_only(self):
        assert Cut(frozenset({0}), frozenset({1}), True).pairs({0, 1, 2}) == {(0, 1)}

    def test_the_namespace_outside_the_units_can_be_cut_off(self):
        assert Cut(frozenset({0}), frozenset({OUTSIDE})).pairs({0, 1}) == {(0, OUTSIDE), (OUTSIDE, 0)}

    def test_healing_one_of_a_group_leaves_the_rest_cut(self):
        left = Cut(frozenset({0, 1}), None).without(0)

        assert left == Cut(frozenset({1}), None)
        assert Cut(frozenset({1}), frozenset({2})).without(2) is None


@pytest.mark.parametrize("survives", [False, True])
def test_device_already_removed_by_the_kernel_is_ignored(topology, monkeypatch, survives):
    # When a host goes down, the kernel removes both ends of its veth pair, possibly while we are removing ours.
    present = {"u0e0"}

    async def command(*argv, stdin=""):
        if argv[:3] == ("ip", "link", "delete"):
            if not survives:
                present.discard(argv[3])
            raise network.NetworkFailed(f"ip link delete {argv[3]}: no")
        if argv[:3] == ("ip", "link", "show") and argv[3] not in present:
            raise network.NetworkFailed("no such device")
        return ""

    monkeypatch.setattr(network, "command", command)

    async def story():
        net = network.Network(topology)
        await net.sync_devices(0, 4711)
        await net.disconnect(0)

    if survives:
        with pytest.raises(network.NetworkFailed, match="u0e0"):
            asyncio.run(story())
    else:
        asyncio.run(story())
