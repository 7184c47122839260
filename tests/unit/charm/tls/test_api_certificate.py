"""The API certificate from an external CA, tested through complete hooks from relation-created to relation-broken."""

import dataclasses
import json
from pathlib import Path
from unittest import mock

import ops
import pytest
from cryptography import x509
from ops import testing
from scenario.mocking import _MockModelBackend

from charms.signer.src.companyca import DAY, CompanyCA, pem
from controller.api import external_ca
from dbaccessor.network.tls import cert_files, signing
from fakes.charm_machine import FOUNDED, OWN, SECRET, Machine, app_bag, relation, state
from message_facts import has_facts
from samples.pki import NOW
from tls import tls_relation

COMPANY = CompanyCA()
ADDRESS = "10.0.0.4"
RECORDED = Path(__file__).parents[3] / "golden" / "tls-certificates-1.12.0.json"


class Story:
    """A unit that leads, with a relation to the application `company`. The hooks run until they change nothing."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.addresses = [ADDRESS]
        authority = testing.Relation(tls_relation.ENDPOINT, interface="tls-certificates", remote_app_name="company")
        given = state(relation(FOUNDED, OWN), "10.0.0.4/24")
        binding = testing.Network(
            tls_relation.ENDPOINT, [testing.BindAddress([testing.Address(ADDRESS)])], ingress_addresses=["203.0.113.4"]
        )
        self.state = dataclasses.replace(
            given, relations={*given.relations, authority}, secrets={SECRET}, networks={*given.networks, binding}
        )

    @property
    def relation(self) -> testing.Relation:
        (found,) = self.state.get_relations(tls_relation.ENDPOINT)
        assert isinstance(found, testing.Relation)
        return found

    @property
    def request(self) -> str:
        (asked,) = json.loads(self.relation.local_unit_data["certificate_signing_requests"])
        assert asked["ca"] is False
        return str(asked["certificate_signing_request"])

    @property
    def names(self) -> set[str]:
        found = x509.load_pem_x509_csr(self.request.encode()).extensions
        return {str(name.value) for name in found.get_extension_for_class(x509.SubjectAlternativeName).value}

    def hooks(self) -> str:
        """Run hooks until all is settled, and return the unit's status."""
        self.machine.controllerd.serve()
        self.machine.controllerd.status["api-addresses"] = self.addresses
        with self.machine.controllerd:
            for _ in range(3):
                self.state = self.machine.run(self.machine.context.on.update_status(), self.state)
        return self.state.unit_status.message

    def publish(self, **bag: object) -> str:
        """Let the company publish this, and return the unit's status after that."""
        changed = dataclasses.replace(self.relation, remote_app_data={k: json.dumps(v) for k, v in bag.items()})
        others = {r for r in self.state.relations if r.id != changed.id}
        self.state = dataclasses.replace(self.state, relations={*others, changed})
        return self.hooks()

    def sign(self, **how: object) -> str:
        return self.publish(certificates=[COMPANY.sign(self.request, **how)])

    def served(self) -> x509.Certificate | None:
        """Return the certificate that controllerd gets, None if there is none."""
        path = self.machine.tls / cert_files.API
        return signing.certificates(path.read_bytes())[0] if path.exists() else None


@pytest.fixture
def story(machine: Machine) -> Story:
    return Story(machine)


def test_external_certificate_is_used_once_linked_and_removed_with_relation(story: Story):
    waiting = story.hooks()
    assert has_facts(waiting, "own certificate", "company", "not issued", "juju status company")
    assert story.names == {ADDRESS, "203.0.113.4"}
    assert story.served() is None

    message = story.sign()

    assert "certificate" not in message
    served = story.served()
    assert served is not None
    assert served.issuer == COMPANY.name
    assert (story.machine.tls / cert_files.API).stat().st_mode & 0o777 == 0o600
    (link,) = app_bag(story.state).pki.links.values()
    assert link.certificate in (story.machine.tls / cert_files.API).read_text()
    before = story.machine.content()
    story.hooks()
    assert story.machine.content() == before, "the same hook again changes nothing"

    with story.machine.controllerd:
        story.state = story.machine.run(story.machine.context.on.relation_broken(story.relation), story.state)

    assert story.served() is None
    assert app_bag(story.state).pki.links == {}
    assert not [p.name for p in story.machine.tls.iterdir() if p.name.startswith("api")], "no key is left"


def test_new_address_or_near_expiry_requests_a_new_certificate(story: Story):
    story.hooks()
    story.sign()
    first, asked = story.served(), story.request
    story.addresses = [ADDRESS, "10.0.9.4"]

    assert "the API certificate expires at" in story.hooks()
    assert story.names == {ADDRESS, "10.0.9.4", "203.0.113.4"}
    assert story.served() == first
    assert story.request != asked

    asked = story.request
    story.sign(begins=NOW - 61 * DAY)
    second = story.served()
    assert second not in (None, first)
    assert story.request != asked, "two thirds of the certificate's lifetime are over"

    assert "certificate" not in story.sign()
    assert story.served() not in (None, second)


def test_an_expired_certificate_is_reported(story: Story):
    story.hooks()

    assert has_facts(story.sign(begins=NOW - 91 * DAY), "own certificate", "company", "expired")


def test_revoked_or_withdrawn_certificate_is_no_longer_served(story: Story):
    story.hooks()
    entry = COMPANY.sign(story.request)
    story.publish(certificates=[entry])
    assert story.served() is not None

    assert has_facts(story.publish(certificates=[entry | {"revoked": True}]), "own certificate", "company", "revoked")
    assert story.served() is None

    story.publish(certificates=[entry])
    assert story.served() is not None
    assert has_facts(story.publish(certificates=[]), "own certificate", "company", "not issued")
    assert story.served() is None


def test_a_refusal_and_an_unusable_certificate_are_reported(story: Story):
    story.hooks()
    refusal = {"csr": story.request, "error": {"code": 101, "name": "IP_NOT_ALLOWED", "message": "no addresses"}}
    entry = COMPANY.sign(story.request)
    other = COMPANY.sign(external_ca.request([ADDRESS])[1])

    for bag, reason in (
        ({"request_errors": [refusal]}, "company refused to issue a certificate: no addresses"),
        ({"certificates": [{**entry, "certificate": "x"}]}, "the certificate issued by company cannot be read"),
        (
            {"certificates": [{**other, "certificate_signing_request": story.request}]},
            "the certificate issued by company does not match the private key",
        ),
        ({"certificates": "x"}, "the data published by company cannot be read"),
    ):
        assert has_facts(story.publish(**bag), "the API is using its own certificate", *reason.split(": "))
        assert story.served() is None


def test_a_refusal_in_the_status_is_one_line_and_leaves_room_for_the_remedy(story: Story):
    story.hooks()
    words = "no\nroom\x1b[2K" + 9000 * "x"

    message = story.publish(request_errors=[{"csr": story.request, "error": {"message": words}}])

    assert has_facts(message, "company refused to issue a certificate", r"no\nroom\x1b[")
    assert message.endswith("xxx…; see `juju status company`")
    assert (message.isprintable(), len(message) < 700) == (True, True)


def test_a_new_authority_of_the_cluster_links_the_certificate_again(story: Story):
    story.hooks()
    story.sign()
    (before,) = app_bag(story.state).pki.links.values()
    with story.machine.controllerd:
        story.state = story.machine.run(story.machine.context.on.action("rotate-certificates"), story.state)
    story.hooks()

    pki = app_bag(story.state).pki
    (after,) = pki.links.values()
    assert (after.authority, after.authority != before.authority) == (pki.authority, True)
    assert after.certificate + pki.chain[0] in (story.machine.tls / cert_files.API).read_text()


def test_responses_recorded_from_the_interface_library_are_parsed():
    recorded = json.loads(RECORDED.read_text())
    signed, refused = recorded["requests"]

    answers = tls_relation.parse("company", recorded["databag"])

    found = answers.certificate_for(signed)
    assert found is not None
    assert external_ca.chain(found.certificate, found.authorities).root.issuer.rfc4514_string().endswith("CN=company")
    assert answers.certificate_for(refused) is None
    assert answers.refusal(refused) == "IP addresses are not allowed"


def test_without_controllerd_there_is_no_request_yet(machine: Machine):
    story = Story(machine)

    out = machine.run(machine.context.on.update_status(), story.state)

    (asked,) = out.get_relations(tls_relation.ENDPOINT)
    assert "certificate_signing_requests" not in asked.local_unit_data


def test_missing_root_certificate_comes_from_api_root_ca(story: Story):
    vault = CompanyCA("vault", above=COMPANY)
    story.hooks()
    entry = vault.sign(story.request) | {"ca": pem(vault.certificate), "chain": None}

    assert "provide the root certificate as PEM: juju config control api-root-ca=@FILE" in story.publish(
        certificates=[entry]
    )
    story.state = dataclasses.replace(story.state, config={"api-root-ca": pem(COMPANY.certificate)})
    assert "certificate" not in story.hooks()
    assert story.served().issuer == vault.name


def test_host_names_are_requested_and_an_invalid_one_changes_nothing(story: Story):
    for hostnames in ("api.example.com", "https://other.example.com"):
        story.state = dataclasses.replace(story.state, config={"api-hostnames": hostnames})
        story.hooks()

        assert story.names == {ADDRESS, "203.0.113.4", "api.example.com"}


def test_the_request_has_only_the_addresses_of_the_api_if_the_binding_cannot_be_read(story: Story):
    with mock.patch.object(_MockModelBackend, "network_get", side_effect=ops.ModelError("no network config")):
        story.hooks()

    assert story.names == {ADDRESS}


def test_a_certificate_is_not_served_without_a_link_or_if_clients_would_refuse_it(story: Story):
    story.hooks()
    # No link permits this name, because only the cluster's own authority may sign for it.
    reserved = x509.SubjectAlternativeName([x509.DNSName(cert_files.API_SERVER)])

    with mock.patch.object(ops.Model, "get_secret", side_effect=ops.ModelError("permission denied")):
        story.sign(names=reserved)
    assert app_bag(story.state).pki.links == {}

    assert has_facts(story.hooks(), "own certificate", "would reject", "juju status company")
    assert story.served() is None


def test_unreadable_root_certificate_points_to_api_root_ca(story: Story):
    story.hooks()
    entry = COMPANY.sign(story.request)
    broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
    story.state = dataclasses.replace(story.state, config={"api-root-ca": broken})

    assert "api-root-ca=@FILE" in story.publish(certificates=[entry])
