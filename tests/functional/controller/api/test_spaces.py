"""Spaces from hactl to the published lists of real controllers: set, changed, unknown and unset."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

import pytest

from clusters import hactl
from clusters.loopback import Cluster
from demo import pace
from message_facts import has_facts


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three controllers shared by both tests. The last test takes one of them down."""
    with Cluster(tmp_path_factory.mktemp("three"), 87, tls=True) as made:
        made.constants["controller.leases.timing.DURATION_SECONDS"] = 5.0
        made.form(3)
        yield made


def test_management_space_is_published_with_its_notes_and_keeps_client_addresses(cluster: Cluster):
    first = cluster.state_dir(0)
    everywhere = {str(n): [f"{cluster.address(n)}:17070"] for n in range(3)}

    def shown() -> dict[str, Any]:
        found: dict[str, Any] = cluster.request(0, "GET", "/spaces")[1]
        return found

    cluster.wait(lambda: shown()["clients"] == everywhere, "the list of all")

    # Controllers of one machine have one address each, so a space narrows nothing here; that, tests/unit shows. What
    # is seen here is the way: hactl, the row, the setter, the published note.
    hactl.ask(first, "add-space", "blue", f"{cluster.address(0)}/32")
    hactl.ask(first, "controller-config", "juju-mgmt-space=blue")
    at = time.monotonic()
    cluster.wait(lambda: len(shown()["notes"]) == 2, "the fallback is said")
    assert time.monotonic() - at < 5 * pace.slowness()
    note = shown()["notes"][0]
    assert "controller 1 has no address in juju-mgmt-space blue" in note
    assert shown()["management-space"] == "blue"
    text = hactl.run(cluster.state_dir(1), "spaces").stdout
    assert "blue*" in text
    assert f"note: {note}" in text

    done = hactl.run(first, "remove-space", "blue")
    assert (done.returncode, "juju-mgmt-space=" in done.stderr) == (1, True), done
    hactl.ask(first, "controller-config", "juju-mgmt-space=nowhere")
    cluster.wait(lambda: any("no such space exists" in n for n in shown()["notes"]), "an unknown space is said")
    hactl.ask(first, "remove-space", "blue")
    hactl.ask(first, "controller-config", "juju-mgmt-space=")
    cluster.wait(lambda: not shown()["notes"], "nothing is left to say")
    assert [s["name"] for s in shown()["spaces"]] == ["alpha"]
    assert shown()["clients"] == everywhere

    done = hactl.run(first, "add-space", "blue", "10.1.0.1/16")
    assert done.returncode == 1
    assert "'10.1.0.1/16' is not a valid subnet" in done.stderr


@pytest.mark.long
def test_configured_management_space_holds_under_any_responsible_controller(cluster: Cluster):
    def configure(on: list[int], name: str) -> None:
        space = {"name": name, "subnets": [f"{cluster.address(on[0])}/32"]} if name else None
        cluster.configure(range(3), told=on, **{"management-space": space})

    def shown(n: int) -> dict[str, Any]:
        status, answer = cluster.request(n, "GET", "/spaces")
        return answer if status == 200 else {"charm-space": None}

    def notes(n: int) -> list[str]:
        return list(cluster.status(n).get("address-notes", []))

    configure([0, 1, 2], "blue")
    cluster.wait(lambda: shown(1)["charm-space"] == "blue", "the rows say what the configuration says")
    cluster.wait(lambda: shown(2).get("management-space") == "blue", "another controller says the same")
    assert has_facts(hactl.run(cluster.state_dir(2), "spaces").stdout, "space blue", "charm's juju-mgmt-space option")
    cluster.wait(lambda: all(len(notes(n)) == 2 for n in range(3)), "every status says who is outside")
    assert has_facts(notes(0)[0], "controller 1", "no address", "juju-mgmt-space blue")
    done = hactl.run(cluster.state_dir(0), "status")
    assert (done.returncode, notes(0)[0] in " ".join(done.stdout.split())) == (0, True), done
    for words in (
        ("controller-config", "juju-mgmt-space="),
        ("add-space", "blue", "10.9.0.0/16"),
        ("add-space", "red", f"{cluster.address(0)}/32"),
        ("remove-space", "blue"),
    ):
        done = hactl.run(cluster.state_dir(2), *words)
        assert (done.returncode, "`juju config controller juju-mgmt-space=…`" in done.stderr) == (1, True), done

    # Whoever is responsible next goes on with what its own configuration says, and never with an older one.
    held = {lease["name"]: lease["holder"] for lease in hactl.ask(cluster.state_dir(0), "leases")["leases"]}
    primary = int(held["loopback"])
    left = [n for n in range(3) if n != primary]
    cluster.kill(primary)
    configure(left, "red")
    cluster.wait(lambda: shown(left[0])["charm-space"] == "red", "another controller does it", 60)
    assert [s["name"] for s in shown(left[0])["spaces"]] == ["alpha", "red"]
    configure(left, "")
    cluster.wait(lambda: not shown(left[0])["charm-space"], "and takes it away")
    assert shown(left[1])["management-space"] == ""
    cluster.wait(lambda: not any(notes(n) for n in left), "nothing is left to say")
    hactl.ask(cluster.state_dir(left[0]), "add-space", "blue", "10.9.0.0/16")
    hactl.ask(cluster.state_dir(left[0]), "controller-config", "juju-mgmt-space=blue")
