"""A new unit joins on its own while a leaving leader unit cannot publish its address or its certificate."""

from __future__ import annotations

import dataclasses
import datetime
from unittest import mock

import msgspec
import ops
import pytest
from ops import testing

from db_cluster import AppBag
from dbaccessor.network.tls import cert_files
from fakes.charm_machine import APP, AUTHORITY, FOUNDED, REQUEST, SECRET, Machine, on_disk, own_bag, relation, state
from fakes.charm_machine import with_relation as changed
from message_facts import has_facts
from tls import certificates


@pytest.fixture
def new(machine: Machine) -> Machine:
    """The unit 2, which the app bag does not know. The units 0 and 1 are being removed."""
    machine.be_unit(2)
    machine.units(2, dying=(0, 1))
    return machine


def follower(app: AppBag = FOUNDED, address: str = "10.0.0.6/24", secret: testing.Secret = SECRET) -> testing.State:
    return dataclasses.replace(state(relation(app), address, leader=False), secrets={secret})


def certificate(machine: Machine) -> str:
    path = machine.tls / "cert.pem"
    return path.read_text() if path.exists() else ""


def test_the_unit_gives_itself_an_address_and_a_certificate(new: Machine):
    out = new.settle(new.context.on.config_changed(), follower())

    conf = on_disk(new)
    assert (conf.local_address, conf.others, conf.generation) == ("10.0.0.6", FOUNDED.addresses, FOUNDED.generation)
    assert own_bag(out).digest == FOUNDED.digest(), "no leader unit finds an unpublished generation here"
    files = {path.name: path.read_bytes() for path in new.tls.iterdir()}
    cert_files.check(files, "2").at(datetime.datetime.now(datetime.UTC))
    assert new.systemd.running
    assert "leader" not in out.unit_status.message


def test_the_unit_signs_only_after_juju_has_its_bag(new: Machine):
    """A leader unit may found another cluster while it has no report from this unit."""
    out = new.run(new.context.on.config_changed(), follower())
    assert not certificate(new)

    new.run(new.context.on.start(), out)
    assert certificate(new)


def test_the_unit_waits_for_the_leader_unit_while_no_unit_is_leaving(new: Machine):
    new.units(0, 1, 2)

    out = new.settle(new.context.on.config_changed(), follower())

    assert (on_disk(new).local_address, certificate(new)) == (None, "")
    assert out.unit_status.name == "waiting"


def test_the_unit_joins_while_a_member_that_the_app_bag_lacks_is_leaving(new: Machine):
    new.units(0, 1, 2, dying=(3,))

    new.settle(new.context.on.config_changed(), follower())

    assert on_disk(new).local_address == "10.0.0.6"
    assert certificate(new)


def test_provisional_address_stays_until_a_new_map_is_published(new: Machine):
    out = new.settle(new.context.on.config_changed(), follower())
    before = certificate(new)
    new.units(2, 3)

    new.run(new.context.on.update_status(), out)

    assert (on_disk(new).local_address, certificate(new)) == ("10.0.0.6", before)


def test_published_address_and_certificate_replace_the_provisional_ones(new: Machine):
    out = new.settle(new.context.on.config_changed(), follower())
    clock = datetime.datetime.now(datetime.UTC)
    pki, _, _ = certificates.issue(FOUNDED.pki, AUTHORITY, {"2": certificates.CertificateRequest(REQUEST)}, (), clock)
    addresses, units = {**FOUNDED.addresses, "2": "10.0.0.6"}, {**FOUNDED.units, "2": f"{APP}/2"}
    app = dataclasses.replace(FOUNDED, generation=5, addresses=addresses, units=units, pki=pki)

    new.run(new.context.on.update_status(), changed(out, local_app_data=relation(app).local_app_data))

    assert (on_disk(new).provisional_address, on_disk(new).local_address) == (None, "10.0.0.6")
    assert certificate(new) == pki.issued["2"].certificate


def test_the_unit_does_not_take_the_address_of_another_controller(new: Machine):
    out = new.settle(new.context.on.config_changed(), follower(address="10.0.0.5/24"))

    assert on_disk(new).local_address is None
    assert "10.0.0.5 is already used by control/1" in out.unit_status.message


@pytest.mark.parametrize(
    "given",
    [
        follower(secret=dataclasses.replace(SECRET, label="another")),
        follower(dataclasses.replace(FOUNDED, pki=msgspec.structs.replace(FOUNDED.pki, authority="earlier"))),
    ],
    ids=["no secret", "an authority that is not published"],
)
def test_the_unit_signs_only_with_the_published_authority(new: Machine, given: testing.State):
    out = new.settle(new.context.on.config_changed(), given)

    assert not certificate(new)
    assert has_facts(out.unit_status.message, "leader", "sign", "certificate")


def test_the_unit_signs_in_a_later_hook_if_juju_refuses_the_secret(new: Machine):
    out = new.run(new.context.on.config_changed(), follower())
    with mock.patch.object(ops.Model, "get_secret", side_effect=ops.ModelError("permission denied")):
        out = new.run(new.context.on.start(), out)
    assert not certificate(new)

    new.run(new.context.on.update_status(), out)
    assert certificate(new)
