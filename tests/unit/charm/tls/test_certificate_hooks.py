"""TLS tested through complete hooks: the CA's secret, and the files that a unit installs."""

import dataclasses
import datetime
import json
import logging
import stat

import ops
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from ops import testing

from db_cluster import UnitBag
from dbaccessor.network.tls import cert_files, signing
from fakes.charm_machine import (
    APP,
    AUTHORITY,
    FOUNDED,
    KEY,
    OWN,
    PUBLISHED,
    REQUEST,
    SECRET,
    Machine,
    app_bag,
    own_bag,
    relation,
    relation_of,
    state,
)
from message_facts import has_facts
from samples.pki import NOW, YEAR, certificate_request, controller_in, issue
from tls import certificate_secret, certificates
from tls.certificates import CertificateRequest, PublishedCertificates


def fits(request: str, key: str) -> bool:
    """Whether this request was made for this key."""
    asked = x509.load_pem_x509_csr(request.encode()).public_key()
    return asked == serialization.load_pem_private_key(key.encode(), None).public_key()


def lead(machine: Machine, *numbers: int) -> testing.State:
    """The first hook of the leader of a new application with so many units, and then what it left behind."""
    machine.units(*numbers)
    peers = {
        f"unit{n}": UnitBag(str(n), f"10.0.0.{n + 4}", certificate_request=certificate_request().request)
        for n in numbers
        if n
    }
    return machine.run(machine.context.on.config_changed(), state(relation(**peers), "10.0.0.4/24"))


def secret_of(out: testing.State) -> signing.Authority:
    (secret,) = out.secrets
    content = secret.latest_content or secret.tracked_content
    assert content is not None
    return signing.Authority.parse(dict(content))


def test_leader_creates_the_authority_once_and_signs_for_all_units(machine: Machine):
    out = lead(machine, 0, 1, 2)

    pki = app_bag(out).pki
    (secret,) = out.secrets
    assert (secret.label, secret.owner) == (certificate_secret.LABEL, "app")
    assert secret_of(out).id == pki.authority
    assert {i: controller_in(pki, i) for i in pki.issued} == {"0": "0", "1": "1", "2": "2"}

    again = machine.settle(machine.context.on.update_status(), out)
    assert app_bag(again).pki == pki
    assert secret_of(again) == secret_of(out)


def test_certificate_is_installed_only_after_it_was_read_back(machine: Machine):
    out = lead(machine, 0)
    assert not (machine.tls / "cert.pem").exists()
    assert machine.asked_for_hooks == 1

    again = machine.run(machine.context.on.update_status(), out)

    files = {file.name: file.read_bytes() for file in machine.tls.iterdir()}
    assert cert_files.check(files, "0").controller_id == "0"
    assert own_bag(again).certificate == certificates.digest(app_bag(out).pki.issued["0"].certificate)


def test_a_hook_that_fails_leaves_neither_authority_nor_certificate_behind(machine: Machine):
    before = state(relation(), "10.0.0.4/24")
    authorities = set()
    for _ in range(2):  # Its writes vanish, and the next hook begins with what there was.
        authorities.add(app_bag(machine.run(machine.context.on.config_changed(), before)).pki.authority)

    assert len(authorities) == 2
    assert not (machine.tls / "cert.pem").exists()


def test_new_leader_keeps_the_existing_authority(machine: Machine):
    machine.units(0, 1, 2)
    asking = UnitBag("2", "10.0.0.6", certificate_request=certificate_request().request)
    given = state(relation(FOUNDED, OWN, unit1=UnitBag("1", "10.0.0.5"), unit2=asking), "10.0.0.4/24")
    given = dataclasses.replace(given, secrets={SECRET})

    out = machine.run(machine.context.on.leader_elected(), given)

    pki = app_bag(out).pki
    assert pki.authority == AUTHORITY.id
    assert pki.issued["0"] == PUBLISHED.issued["0"]
    assert controller_in(pki, "2") == "2"
    assert secret_of(out) == AUTHORITY


def test_a_follower_never_asks_for_the_secret(machine: Machine):
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False)

    out = machine.run(machine.context.on.config_changed(), given)

    assert out.secrets == frozenset()
    assert own_bag(out).certificate == certificates.digest(PUBLISHED.issued["0"].certificate)


def test_lost_unit_makes_all_units_use_a_new_authority(machine: Machine):
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24")
    machine.units(0)
    out = machine.run(machine.context.on.config_changed(), dataclasses.replace(given, secrets={SECRET}))

    assert app_bag(out).departed == ("1",)
    assert secret_of(out) != AUTHORITY
    assert app_bag(out).pki.trusted == (secret_of(out).certificate, AUTHORITY.certificate)
    assert machine.asked_for_hooks == 1  # Nobody else would tell the leader to use its own.
    assert (machine.tls / "cert.pem").read_text().startswith(PUBLISHED.issued["0"].certificate)

    out = machine.settle(machine.context.on.update_status(), out)
    assert app_bag(out).pki.trusted == (secret_of(out).certificate,)
    assert (machine.tls / "ca.pem").read_text() == secret_of(out).certificate
    assert (machine.tls / "retired.pem").read_text() == AUTHORITY.certificate


def test_a_renewed_certificate_is_put_in_place_without_waiting_for_the_node(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
):
    def follower(pki: PublishedCertificates, own: UnitBag) -> testing.State:
        return state(relation(dataclasses.replace(FOUNDED, pki=pki), own), "10.0.0.4/24", leader=False)

    first = own_bag(machine.run(machine.context.on.config_changed(), follower(PUBLISHED, OWN)))
    renewed, _, _ = issue(
        PUBLISHED, AUTHORITY, {"0": CertificateRequest(first.certificate_request), "1": certificate_request()}, ("1",)
    )
    waited = []
    monkeypatch.setattr("control_socket.wait_until_serving", lambda *_: waited.append(1))

    machine.run(machine.context.on.config_changed(), follower(renewed, first))

    assert (machine.tls / "cert.pem").read_text().startswith(renewed.issued["0"].certificate)
    assert waited == []


def test_untracked_secret_revision_is_removed(machine: Machine):
    replaced = testing.Secret(AUTHORITY.dump(), label=certificate_secret.LABEL, owner="app")
    other = testing.Secret(AUTHORITY.dump(), label="unrelated", owner="app")
    given = dataclasses.replace(state(relation(FOUNDED, OWN), "10.0.0.4/24"), secrets={replaced, other})

    machine.run(machine.context.on.secret_remove(other, revision=2), given)
    assert machine.context.removed_secret_revisions == []
    machine.run(machine.context.on.secret_remove(replaced, revision=2), given)
    assert machine.context.removed_secret_revisions == [2]


def test_former_leader_tracks_the_newest_secret_revision(machine: Machine):
    fresh = signing.succeed(AUTHORITY, NOW, 8).dump()
    # Without an owner: ops.testing believes that no unit of the owner is ever told.
    replaced = testing.Secret(AUTHORITY.dump(), latest_content=fresh, label=certificate_secret.LABEL)
    other = testing.Secret(AUTHORITY.dump(), latest_content=fresh, label="unrelated")
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False)

    for secret, followed in ((replaced, fresh), (other, AUTHORITY.dump())):
        before = dataclasses.replace(given, secrets={secret})
        out = machine.run(machine.context.on.secret_changed(secret), before)
        assert [s.tracked_content for s in out.secrets] == [followed]


def test_dying_unit_does_not_replace_the_authority_yet(machine: Machine):
    machine.units(0, dying=(1,))
    given = state(relation(FOUNDED, OWN, unit1=UnitBag("1", "10.0.0.5")), "10.0.0.4/24")

    out = machine.run(machine.context.on.config_changed(), dataclasses.replace(given, secrets={SECRET}))

    assert app_bag(out).pki.trusted == PUBLISHED.trusted  # It still is a member: nothing is replaced yet.


@pytest.mark.parametrize("answers", [True, False])
def test_old_authority_stays_trusted_only_while_a_leaving_member_answers(machine: Machine, answers: bool):
    machine.units(0, dying=(1,))
    machine.controllerd.serve(members=2)
    machine.controllerd.status["cluster"]["members"][1]["answers"] = answers
    given = state(
        relation(dataclasses.replace(FOUNDED, pki=certificates.with_rotation_due(PUBLISHED)), OWN), "10.0.0.4/24"
    )

    with machine.controllerd:
        out = machine.settle(machine.context.on.config_changed(), dataclasses.replace(given, secrets={SECRET}))

    assert app_bag(out).pki.trusted[0] == secret_of(out).certificate != AUTHORITY.certificate
    assert (AUTHORITY.certificate in app_bag(out).pki.trusted) == answers


def test_unit_waits_until_the_leader_signs_its_certificate(machine: Machine):
    unsigned = dataclasses.replace(FOUNDED, pki=PublishedCertificates())

    out = machine.run(machine.context.on.start(), state(relation(unsigned, OWN), "10.0.0.4/24", leader=False))

    assert isinstance(out.unit_status, ops.WaitingStatus)
    assert has_facts(out.unit_status.message, "leader", "sign", "certificate")
    assert own_bag(out).certificate_request == REQUEST


@pytest.mark.parametrize("leader", [False, True])
def test_a_new_unit_names_the_unit_whose_machine_delays_the_bootstrap(machine: Machine, leader: bool):
    machine.units(0, 1, 2)
    app = dataclasses.replace(
        FOUNDED, bootstrapped=False, addresses={"1": "10.0.0.5"}, units={"1": "control/1"}, pki=PublishedCertificates()
    )

    out = machine.run(machine.context.on.start(), state(relation(app, OWN), "10.0.0.4/24", leader=leader))

    assert out.unit_status.message == "waiting for control/2 to start"


def test_a_member_does_not_wait_for_the_machine_of_a_new_unit(machine: Machine):
    machine.units(0, 1)

    out = machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False))

    assert out.unit_status.message == "controllerd is not responding yet"


def test_certificate_published_for_another_key_is_not_used(machine: Machine):
    machine.keep_key(key := signing.new_key(), signing.request(key))

    out = machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False))

    assert not (machine.tls / "cert.pem").exists()
    assert isinstance(out.unit_status, ops.WaitingStatus)
    assert has_facts(out.unit_status.message, "leader", "sign", "certificate")


@pytest.mark.parametrize("damage", ["", "garbage", KEY[: len(KEY) // 2]], ids=["empty", "garbage", "half"])
def test_damaged_key_is_replaced_with_a_new_request(machine: Machine, damage: str):
    (machine.tls / "key.pem").write_text(damage)

    out = machine.run(machine.context.on.update_status(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False))

    request = own_bag(out).certificate_request
    assert request != REQUEST
    assert fits(request, (machine.tls / "key.pem").read_text())


def test_key_from_a_killed_hook_is_kept_and_requested(machine: Machine):
    (machine.tls / "key.pem").write_text(other := signing.new_key())

    out = machine.run(machine.context.on.update_status(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False))

    assert (machine.tls / "key.pem").read_text() == other
    assert fits(own_bag(out).certificate_request, other)


def test_mismatched_certificates_replace_no_file(machine: Machine):
    machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False))
    before = {file.name: file.read_bytes() for file in machine.tls.iterdir()}
    foreign = dataclasses.replace(
        FOUNDED,
        pki=PublishedCertificates.parse(PUBLISHED.dump().replace(json.dumps(AUTHORITY.certificate)[1:-1], "garbage")),
    )

    out = machine.run(machine.context.on.start(), state(relation(foreign, OWN), "10.0.0.4/24", leader=False))

    assert {file.name: file.read_bytes() for file in machine.tls.iterdir()} == before
    assert isinstance(out.unit_status, ops.WaitingStatus)
    assert has_facts(out.unit_status.message, "cannot use", "certificate")


@pytest.mark.parametrize(
    ("signed", "said"), [(datetime.timedelta(days=3), "is not valid before"), (-2 * YEAR, "expired at")]
)
def test_currently_invalid_certificates_are_not_installed_or_reported_in_use(
    machine: Machine, signed: datetime.timedelta, said: str
):
    out = machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False))
    before, certificate_digest = (
        {file.name: file.read_bytes() for file in machine.tls.iterdir()},
        own_bag(out).certificate,
    )
    pki, _, _ = issue(PublishedCertificates(), None, {"0": CertificateRequest(REQUEST)}, now=NOW + signed)
    other = dataclasses.replace(FOUNDED, pki=pki)

    out = machine.run(machine.context.on.start(), state(relation(other, OWN), "10.0.0.4/24", leader=False))

    assert {file.name: file.read_bytes() for file in machine.tls.iterdir()} == before
    assert own_bag(out).certificate == certificate_digest
    assert said in out.unit_status.message


def test_tls_files_are_readable_only_by_root(machine: Machine):
    machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False))

    for file in ("cert.pem", "ca.pem", "retired.pem", "key.pem"):
        assert stat.S_IMODE((machine.tls / file).stat().st_mode) == 0o600


def test_no_key_is_in_any_databag_log_or_status(machine: Machine, caplog: pytest.LogCaptureFixture):
    caplog.set_level(logging.DEBUG)
    machine.units(0, 1)
    peer = UnitBag("1", "10.0.0.5", certificate_request=certificate_request().request)
    out = machine.run(machine.context.on.config_changed(), state(relation(unit1=peer), "10.0.0.4/24"))
    out = machine.settle(machine.context.on.update_status(), out)

    told = json.dumps([relation_of(out).local_app_data, relation_of(out).local_unit_data]) + caplog.text
    told += f"{out.unit_status} {out.app_status}" + "".join(line.message for line in machine.context.juju_log)
    for key in (KEY, secret_of(out).key):
        lines = key.splitlines()[1:-1]
        assert lines
        assert not any(line in told for line in lines)
    assert "PRIVATE KEY" not in told


def test_private_key_is_deleted_when_the_unit_is_removed(machine: Machine):
    machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False))

    machine.run(machine.context.on.remove(), state(None))

    assert not any("key.pem" in path for path in machine.content())


def test_leader_with_wrong_clock_reports_it_and_signs_nothing(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    class Past(datetime.datetime):
        @classmethod
        def now(cls, tz=None):
            return NOW - YEAR

    monkeypatch.setattr("leader.datetime.datetime", Past)
    machine.units(0, 1, 2)
    asking = UnitBag("2", "10.0.0.6", certificate_request=certificate_request().request)
    given = state(relation(FOUNDED, OWN, unit1=UnitBag("1", "10.0.0.5"), unit2=asking), "10.0.0.4/24")

    out = machine.run(machine.context.on.start(), dataclasses.replace(given, secrets={SECRET}))

    assert app_bag(out).pki == PUBLISHED
    assert isinstance(out.unit_status, ops.WaitingStatus)
    assert f"{APP}/0" not in app_bag(out).pki.issued


def test_a_secret_that_has_lost_its_content_gets_a_new_authority(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    """A second secret with the same label would fail the hook."""

    def without_content(*_: object, **__: object) -> None:
        raise ops.SecretNotFoundError("secret value ref not found")

    monkeypatch.setattr(ops.Model, "get_secret", without_content)
    given = dataclasses.replace(state(relation(FOUNDED, OWN), "10.0.0.4/24"), secrets={SECRET})
    machine.units(0)

    out = machine.run(machine.context.on.config_changed(), given)

    assert [secret.id for secret in out.secrets] == [SECRET.id]
    assert app_bag(out).pki.authority == secret_of(out).id != AUTHORITY.id
