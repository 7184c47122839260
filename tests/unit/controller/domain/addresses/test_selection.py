"""Address selection: the list for agents, the list for clients, and the addresses in neither."""

from __future__ import annotations

import ipaddress

from hypothesis import given
from hypothesis import strategies as st

from controller.api import scopes
from controller.api.scopes import HostPort
from controller.domain.addresses import selection
from controller.domain.addresses.selection import Controller, Selection, Servers, Spaces

NO_SPACES = Spaces({})
SPACES = Spaces({ipaddress.ip_network("10.1.0.0/16"): "management", ipaddress.ip_network("fd00:1::/32"): "management"})
A = Controller("0", ("203.0.113.1", "10.0.0.1", "10.1.0.1", "127.0.0.1", "fe80::1%eth0"))
B = Controller("1", ("10.0.0.2", "fd00:1::2"))
C = Controller("2", ("10.0.0.3", "8.8.4.4"))


def chosen(*controllers: Controller, space: str = "", spaces: Spaces = SPACES) -> Selection:
    found = selection.select(controllers, spaces, space)
    assert found.agents, found
    return found


def hosts(part: Servers) -> dict[str, list[str]]:
    return {controller_id: [server.host for server in servers] for controller_id, servers in part.items()}


def test_without_management_space_both_lists_have_all_addresses():
    found = chosen(A, B, C)

    assert hosts(found.agents) == {
        "0": ["10.0.0.1", "10.1.0.1", "203.0.113.1"],
        "1": ["10.0.0.2", "fd00:1::2"],
        "2": ["10.0.0.3", "8.8.4.4"],
    }
    assert hosts(found.clients) == {
        "0": ["203.0.113.1", "10.0.0.1", "10.1.0.1"],
        "1": ["10.0.0.2", "fd00:1::2"],
        "2": ["8.8.4.4", "10.0.0.3"],
    }
    assert (found.fallbacks, found.skipped) == ((), ())


def test_the_management_space_narrows_the_agents_list_and_leaves_the_clients_alone():
    found = chosen(A, B, space="management")

    assert hosts(found.agents) == {"0": ["10.1.0.1"], "1": ["fd00:1::2"]}
    assert found.clients == chosen(A, B).clients
    assert found.fallbacks == ()


def test_controller_outside_the_space_falls_back_to_all_addresses():
    found = chosen(A, C, space="management")

    assert hosts(found.agents) == {"0": ["10.1.0.1"], "2": ["10.0.0.3", "8.8.4.4"]}
    assert found.fallbacks == ("2",)
    assert "controller 2 has no address in juju-mgmt-space management" in found.notes[0]


def test_unknown_management_space_falls_back_with_a_note():
    found = chosen(A, B, C, space="nowhere")

    assert found.agents == chosen(A, B, C).agents
    assert found.fallbacks == ("0", "1", "2")
    (note,) = found.notes
    assert "no such space exists" in note


def test_address_outside_all_subnets_is_in_the_default_space():
    found = chosen(A, C, space="alpha")

    assert hosts(found.agents) == {"0": ["10.0.0.1", "203.0.113.1"], "2": ["10.0.0.3", "8.8.4.4"]}


def test_the_narrowest_subnet_decides():
    spaces = Spaces({ipaddress.ip_network("10.0.0.0/8"): "wide", ipaddress.ip_network("10.1.0.0/16"): "narrow"})

    assert [spaces.of(a) for a in ("10.1.2.3", "10.2.2.3", "11.0.0.1", "::1", "name.example")] == [
        "narrow",
        "wide",
        "alpha",
        "alpha",
        "alpha",
    ]


def test_loopback_and_link_local_addresses_are_in_neither_list():
    found = chosen(Controller("0", ("127.0.0.1", "::1", "169.254.1.1", "fe80::1", "10.0.0.1", "0.0.0.0", "ff0e::1")))

    assert hosts(found.agents) == hosts(found.clients) == {"0": ["10.0.0.1"]}


def test_controller_without_a_report_uses_its_bind_address():
    found = chosen(A, Controller("1", (), "10.0.0.2"))

    assert hosts(found.agents)["1"] == hosts(found.clients)["1"] == ["10.0.0.2"]


def test_loopback_is_used_if_all_nodes_share_one_machine():
    found = chosen(Controller("0", ("127.0.0.10",), "127.0.0.10"), Controller("1", (), "127.0.0.11"))

    assert hosts(found.agents) == hosts(found.clients) == {"0": ["127.0.0.10"], "1": ["127.0.0.11"]}


def test_controller_without_a_diallable_address_is_skipped():
    found = chosen(A, Controller("1", ("127.0.0.1",), "127.0.0.1"), Controller("3", ()))

    assert hosts(found.agents).keys() == hosts(found.clients).keys() == {"0"}
    assert found.skipped == ("1", "3")


def test_selection_without_diallable_addresses_is_not_published():
    for controllers in ((), (Controller("0", ()),), (Controller("0", ("127.0.0.1",)), Controller("1", ("fe80::2",)))):
        found = selection.select(controllers, NO_SPACES)

        assert not found.agents and not found.clients
        assert "keeping the last published list" in found.notes[0]


def test_one_address_in_two_spellings_is_one_address():
    found = chosen(Controller("0", ("10.0.0.1", "::ffff:10.0.0.1", "FD00::1", "fd00:0::1")))

    assert hosts(found.agents) == {"0": ["10.0.0.1", "fd00::1"]}


def test_controllers_and_addresses_are_sorted_numerically():
    found = chosen(Controller("10", ("10.0.0.10", "10.0.0.9")), Controller("9", ("10.0.0.100", "10.0.0.20")))

    assert list(found.agents) == ["9", "10"]
    assert hosts(found.agents) == {"9": ["10.0.0.20", "10.0.0.100"], "10": ["10.0.0.9", "10.0.0.10"]}


def test_each_controller_is_dialled_at_its_own_port():
    found = chosen(Controller("0", ("10.0.0.1",), port=17071), Controller("1", ("10.0.0.1",)))

    assert [str(server) for (server,) in found.agents.values()] == ["10.0.0.1:17071", "10.0.0.1:17070"]


def test_same_ignores_order():
    one, two = HostPort("10.0.0.1", 1), HostPort("10.0.0.2", 1)

    assert selection.same({"0": (one, two), "1": ()}, {"1": (), "0": (two, one)})
    assert not selection.same({"0": (one,)}, {"0": (two,)})
    assert not selection.same({"0": (one,)}, {"1": (one,)})
    assert not selection.same({"0": (one,)}, {})


ADDRESSES = st.sampled_from(
    ["10.0.0.1", "10.1.0.1", "10.1.0.2", "127.0.0.1", "fe80::1", "8.8.8.8", "fd00:1::1", "fd00::1", "c.example.com"]
)
CONTROLLERS = st.lists(
    st.builds(Controller, st.sampled_from("0123456789"), st.lists(ADDRESSES).map(tuple)),
    unique_by=lambda c: c.controller_id,
    max_size=5,
)


@given(CONTROLLERS, st.sampled_from(["", "management", "alpha", "unknown"]), st.randoms(use_true_random=False))
def test_select_keeps_every_diallable_controller_for_any_report(controllers, space, rng):
    found = selection.select(controllers, SPACES, space)
    mixed = [Controller(c.controller_id, tuple(rng.sample(c.addresses, len(c.addresses)))) for c in controllers]
    rng.shuffle(mixed)

    assert selection.select(mixed, SPACES, space) == found
    can = {c.controller_id for c in controllers if any(map(scopes.can_be_dialled, c.addresses))}
    if not found.agents:
        assert can == set()
        return
    assert hosts(found.agents).keys() == hosts(found.clients).keys() == can
    assert set(found.skipped) == {c.controller_id for c in controllers} - can
    without = selection.select(controllers, SPACES)
    assert found.clients == without.clients
    for controller_id, servers in found.agents.items():
        everything = set(without.agents[controller_id])
        inside = {s for s in everything if SPACES.of(s.host) == space}
        narrowed = bool(space) and controller_id not in found.fallbacks
        assert set(servers) == (inside if narrowed else everything) != set()
