"""Spaces and bindings determine network-get's output. Partitions are silent, can be partial or one-way, and heal."""

import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from clusters import pulse_run
from localjuju.client import ClientError
from system import network_of


@pytest.fixture
def run(tmp_path):
    with pulse_run.pulse_run(tmp_path) as run:
        yield run


def _heard(source, target):
    """What the unit's service answers to a process, or how it failed to."""

    def ask():
        try:
            with socket.create_connection((f"10.77.0.{10 + target}", 9000), timeout=1) as stream:
                return stream.recv(99).decode()
        except OSError as error:
            return type(error).__name__

    return network_of.ask(source, ask)


def _answers(run):
    """What each unit hears from each other one, all asked at once."""
    places = [run.process(n) for n in range(3)]
    pairs = [(a, b) for a in range(3) for b in range(3) if a != b]
    with ThreadPoolExecutor(len(pairs)) as threads:
        return dict(zip(pairs, threads.map(lambda pair: _heard(places[pair[0]], pair[1]), pairs), strict=True))


def _reaches(run):
    return {(a, b) for (a, b), answer in _answers(run).items() if answer == f"juju-controller-{b}"}


@pytest.mark.long
def test_cut_drops_packets_silently_until_heal(run):
    run.deploy(units=3)
    everything = {(a, b) for a in range(3) for b in range(3) if a != b}
    assert _reaches(run) == everything

    # One unit against all others.
    run.client.call("cut", units=["controller/0"])
    assert _reaches(run) == {(1, 2), (2, 1)}
    assert _answers(run)[0, 1] == "TimeoutError", "dropped, not refused"
    assert _heard(run.process(), 0) == "juju-controller-0"

    # Healed by name; then one pair; then one direction, in which case no TCP connection comes to be at all.
    run.client.call("heal", units=["controller/0"])
    assert _reaches(run) == everything
    run.client.call("cut", units=["controller/0"], other="controller/1")
    assert _reaches(run) == everything - {(0, 1), (1, 0)}
    run.client.call("heal", units=[])
    run.client.call("cut", units=["controller/0"], other="controller/1", one_way=True)
    assert _reaches(run) == everything - {(0, 1), (1, 0)}
    assert "u1e0" in _drops(run) and '"u0e0" . "u1e0"' not in _drops(run)
    with pytest.raises(ClientError, match="--from"):
        run.client.call("cut", units=["controller/0"], one_way=True)

    # A cut outlives a boot, and the namespace outside can be cut off as well.
    run.client.call("heal", units=[])
    run.client.call("cut", units=["controller/2"], other="outside")
    assert _reaches(run) == everything
    assert _heard(run.process(), 2) == "TimeoutError"
    run.client.call("cut", units=["controller/2"])
    before = run.client.call("enter", unit="controller/2")
    run.client.call("reboot", unit="controller/2")
    pulse_run.until(lambda: _is_back(run, before), 30, "unit 2 to be back")
    run.settle()
    assert _reaches(run) == {(0, 1), (1, 0)}


def _is_back(run, before):
    try:
        return run.client.call("enter", unit="controller/2") != before
    except ClientError:
        return False


def _drops(run):
    line = run.client.inside(["nft", "list", "set", "bridge", "localjuju", "between"])
    return subprocess.run(line, capture_output=True, text=True, check=True).stdout


def test_a_binding_chooses_among_the_addresses_of_a_unit(run):
    run.deploy(extra_address=["10.88.0.5/24"])
    assert run.workload(0) == ("active", "10.77.0.10 10.88.0.5"), "without spaces, every subnet is in alpha"
    run.client.call("add-space", name="db", cidr="10.88.0.0/24")
    run.client.wait(lambda s: run.workload(0) == ("active", "10.77.0.10"), 30, "alpha to have lost that subnet")

    run.client.call("bind", app="controller", bindings={"db-cluster": "db"})
    run.client.wait(lambda s: run.workload(0) == ("active", "10.88.0.5"), 30, "the binding to narrow it down")
    assert run.hook_names(0)[-1] == "config-changed"

    # A new unit without an address in that space gets Juju's own words, and is told when there is one.
    run.add_unit()
    assert run.workload(1)[0] == "waiting"
    assert 'no network config found for binding "db-cluster"' in run.workload(1)[1]
    run.client.call("add-address", unit="controller/1", cidr="10.88.0.6/24")
    run.client.wait(lambda s: run.workload(1) == ("active", "10.88.0.6"), 30, "the new address to be seen")
    assert "10.88.0.6/24" in run.exec(1, "ip", "-brief", "address", "show", "eth1")
    assert run.client.status()["machines"]["1"]["ip-addresses"] == ["10.77.0.11", "10.88.0.6"]

    for verb, params, reason in (
        ("bind", {"bindings": {"db-cluster": "nowhere"}}, "space .* not found"),
        ("bind", {"bindings": {"nothing": "db"}}, "endpoint .* not found"),
        ("add-unit", {"extra_address": ["10.88.0.5/24"]}, "already in use"),
    ):
        with pytest.raises(ClientError, match=reason):
            run.client.call(verb, app="controller", **params)


def test_two_addresses_in_one_subnet_and_ipv6(run):
    run.deploy()

    run.client.call("add-address", unit="controller/0", cidr="10.77.0.99/24")
    run.client.wait(lambda s: run.workload(0)[1] == "10.77.0.10 10.77.0.99", 30, "both addresses")
    run.client.call("add-address", unit="controller/0", cidr="fd00:77::/64")
    run.client.wait(lambda s: "fd00:77::a" in run.workload(0)[1], 30, "the IPv6 address")

    assert "fd00:77::a/64" in run.exec(0, "ip", "-brief", "address", "show", "eth1")
