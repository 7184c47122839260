"""Addresses that don't identify a single machine are never chosen, and never make the choice ambiguous."""

from __future__ import annotations

import dataclasses
import errno

import ops
import pytest

from addresses import bind_address, local_addresses
from addresses.bind_address import Ambiguous, Candidate, NoneLocal, Unique
from addresses.local_addresses import LocalAddresses
from controller.api import interfaces
from db_cluster import UnitBag
from fakes.charm_machine import FOUNDED, Machine, app_bag, own_bag, relation, state
from message_facts import has_facts
from samples import netlink

CARD = Candidate("10.0.0.4", "eth0", "10.0.0.0/24")
ELSEWHERE = Candidate("10.0.9.4", "eth1", "10.0.9.0/24")
GATEWAY = "Iface\tDestination\tGateway\nbr0\t00000000\t0100000A\nbr0\t0000000A\t00000000\n"


def link(name: str, *addresses: str, kind: str = "", master: str = "", up: bool = True, mac: str = "") -> dict:
    """One interface. An address may have a flag: "10.0.0.4 secondary"."""
    return {"name": name, "addresses": addresses, "kind": kind, "master": master, "up": up, "mac": mac}


def seen(candidate: Candidate, *links: dict, routes: str = "") -> Candidate:
    numbers = {one["name"]: n for n, one in enumerate(links, 1)}
    flags = {"": 0, "secondary": 0x01, "temporary": 0x01, "dadfailed": 0x08, "deprecated": 0x20, "tentative": 0x40}
    messages = [
        netlink.link(n, one["name"], one["up"], kind=one["kind"], master=numbers.get(one["master"], 0), mac=one["mac"])
        for n, one in enumerate(links, 1)
    ]
    addresses = [
        netlink.address(n, ip, flags=flags[flag])
        for n, one in enumerate(links, 1)
        for ip, _, flag in (text.partition(" ") for text in one["addresses"])
    ]
    return LocalAddresses.of(interfaces.parse(messages, addresses, routes, with_down=True)).mark(candidate)


# What the kernel says of an address.


@pytest.mark.parametrize(
    "ports",
    [
        [],
        [link("veth12ab", kind="veth", master="br0")],
        [link("vnet0", kind="tun", master="br0"), link("eth0")],
    ],
    ids=["no port", "a container", "a virtual machine"],
)
def test_guest_only_bridge_address_is_marked_as_duplicate(ports: list[object]):
    bridge = dataclasses.replace(CARD, interface="br0")

    assert seen(bridge, link("br0", CARD.address, kind="bridge"), *ports).duplicate_reason


@pytest.mark.parametrize(
    "port", [link("eth0", master="br0"), link("bond0", kind="bond", master="br0"), link("x", kind="vlan", master="br0")]
)
def test_bridge_over_a_network_card_is_usable_under_any_name(port: object):
    bridge = dataclasses.replace(CARD, interface="virbr5")

    assert seen(bridge, link("virbr5", CARD.address, kind="bridge"), port | {"master": "virbr5"}) == bridge


def test_bridge_with_a_gateway_is_usable_inside_a_container():
    bridge = dataclasses.replace(CARD, interface="br0")
    links = link("br0", CARD.address, kind="bridge"), link("eth0", kind="veth", master="br0")

    assert seen(bridge, *links, routes=GATEWAY) == bridge


def test_virtual_router_address_is_marked_as_duplicate():
    assert seen(CARD, link("vrrp.51", CARD.address, kind="macvlan", mac="00:00:5e:00:01:33")).duplicate_reason


@pytest.mark.parametrize("flag", ["secondary", "temporary", "deprecated", "tentative", "dadfailed"])
def test_kernel_flag_marks_an_address_as_temporary(flag: str):
    card = Candidate("fd00::4") if flag == "temporary" else CARD

    assert seen(card, link("eth0", f"{card.address} {flag}")).temporary_reason == flag


def test_address_on_a_down_interface_is_marked_as_temporary():
    assert seen(CARD, link("eth0", CARD.address, up=False)).temporary_reason == "down"


def test_an_ordinary_address_is_left_as_it_is():
    assert seen(CARD, link("eth0", CARD.address), link("docker0", "172.17.0.1", kind="bridge")) == CARD


@pytest.mark.parametrize(
    "name", ["docker0", "lxdbr0", "virbr0", "br-0a1b2c3d4e5f", "cni0", "flannel.1", "fan-252", "kube-ipvs0"]
)
def test_well_known_bridge_name_decides_without_kernel_data(name: str):
    assert LocalAddresses().mark(dataclasses.replace(CARD, interface=name)).duplicate_reason


@pytest.mark.parametrize("name", ["eth0", "br0", "br-eth0", "bond0", "wg0"])
def test_other_interface_names_are_not_marked_as_duplicate(name: str):
    assert not LocalAddresses().mark(dataclasses.replace(CARD, interface=name)).duplicate_reason


def test_a_machine_without_netlink_uses_only_interface_names(monkeypatch: pytest.MonkeyPatch):
    def refuse(**_):
        raise OSError(errno.EAFNOSUPPORT, "no netlink")

    monkeypatch.setattr(interfaces, "current", refuse)

    assert local_addresses.read() == LocalAddresses()


def test_addresses_can_be_read_from_the_real_kernel(caplog: pytest.LogCaptureFixture):
    local_addresses.read()

    assert caplog.text == ""


# What is chosen.

NO_GOOD = {
    "bridge": Candidate("10.1.0.1", "docker0", "10.1.0.0/24", duplicate_reason="on a bridge"),
    "secondary": Candidate("10.0.0.2", "eth0", "10.0.0.0/24", temporary_reason="secondary"),
    "virtual": Candidate("10.0.0.2", "eth0", "10.0.0.2/32"),
    "down": Candidate("10.2.0.2", "eth2", "10.2.0.0/24", temporary_reason="down"),
}


@pytest.mark.parametrize("other", NO_GOOD.values(), ids=NO_GOOD)
def test_choose_prefers_an_address_that_identifies_the_machine(other: Candidate):
    assert bind_address.choose([other, CARD]).address == CARD.address


def test_choose_prefers_a_permanent_address_to_a_temporary_one():
    lasting = Candidate("fd00::4", "eth0", "fd00::/64")
    temporary = Candidate("fd00::3", "eth0", "fd00::/64", temporary_reason="temporary")
    from_dhcp = Candidate("fd00::2", "eth0", "fd00::2/128")

    assert bind_address.choose([temporary, lasting, from_dhcp]).address == "fd00::4"


def test_address_in_a_slash_32_subnet_is_usable():
    assert bind_address.choose([Candidate("10.128.0.2", "ens4", "10.128.0.2/32")]).address == "10.128.0.2"


def test_bridge_address_is_rejected_even_as_the_only_candidate():
    choice = bind_address.choose([NO_GOOD["bridge"], Candidate("8.8.8.8", "eth0", "8.8.8.0/24")])

    assert isinstance(choice, NoneLocal)
    assert "10.1.0.1 (docker0, 10.1.0.0/24): on a bridge" in str(choice.problem("control"))


def test_choose_avoids_an_address_that_another_unit_has():
    nat = Candidate("10.0.2.15", "eth0", "10.0.2.0/24")

    assert bind_address.choose([nat, CARD], elsewhere={"10.0.2.15"}).address == CARD.address
    assert bind_address.choose([nat, CARD], "10.0.2.15", {"10.0.2.15"}).address == CARD.address
    assert bind_address.choose([nat], elsewhere={"10.0.2.15"}).address == "10.0.2.15", (
        "the address may have moved to this unit"
    )


def test_shared_address_is_kept_until_it_disappears():
    assert bind_address.choose([CARD, ELSEWHERE], CARD.address) == Unique(
        CARD.address, frozenset({CARD.address, ELSEWHERE.address})
    )
    assert bind_address.choose([ELSEWHERE], CARD.address).address == ELSEWHERE.address


def test_a_bind_is_suggested_only_if_a_subnet_holds_a_single_candidate():
    beside = Candidate("10.0.0.5", "eth1", "")

    choice = bind_address.choose([CARD, beside])

    assert isinstance(choice, Ambiguous)
    assert not choice.can_fix_with_binding


# Through one hook.


def test_units_drop_an_address_that_all_of_them_have(machine: Machine):
    """Every virtual machine of VirtualBox and QEMU has 10.0.2.15 on its first card."""
    machine.units(0, 1)
    peer = UnitBag("1", "", candidates=("10.0.2.15", "192.168.56.11"))
    given = state(relation(None, None, unit1=peer), "10.0.2.15/24", "192.168.56.10/24")

    out = machine.run(machine.context.on.config_changed(), given)

    assert own_bag(out).address == "192.168.56.10"
    assert own_bag(out).candidates == ("10.0.2.15", "192.168.56.10")


def test_addresses_of_a_removed_unit_are_ignored(machine: Machine):
    machine.units(0)
    peer = UnitBag("1", "10.0.0.4")

    out = machine.run(
        machine.context.on.config_changed(), state(relation(None, None, unit1=peer), "10.0.0.4/24", "10.0.9.4/24")
    )

    assert isinstance(out.unit_status, ops.BlockedStatus)


def test_unit_waits_if_another_unit_has_its_only_address(machine: Machine):
    machine.units(0, 1)
    app = dataclasses.replace(FOUNDED, addresses={"1": "10.0.0.4"}, unresolved=("0",))
    given = state(relation(app, None, unit1=UnitBag("1", "10.0.0.4")), "10.0.0.4/24")

    out = machine.run(machine.context.on.config_changed(), given)

    assert app_bag(out).unresolved == ("0",)
    assert isinstance(out.unit_status, ops.WaitingStatus)
    assert has_facts(out.unit_status.message, "10.0.0.4", "control/1")
