"""The `certificates`, `metrics-endpoint` and `cos-agent` endpoints, each related to a small test charm."""

import base64
import json
import lzma
import subprocess
import sys
from pathlib import Path

import charm_files
import pytest
from cryptography import x509
from deployment import APP, Deployment, until
from machines import ON_LOCALJUJU
from outside import Client

pytestmark = pytest.mark.long

UNIT = f"{APP}/0"
# Share a machine where possible. localjuju always gives each unit its own.
PLACEMENT = None if ON_LOCALJUJU else "0"
CERTIFICATE = "import ssl, sys; print(ssl.get_server_certificate((sys.argv[1], 17070), timeout=10))"
SCRAPE = """
import http.client, sys
target = http.client.HTTPConnection(sys.argv[1], timeout=10)
target.request("GET", sys.argv[2])
print(target.getresponse().read().decode())
"""
METRIC = "ha_controller_db_has_leader 1"
ALERT = "HAControllerNoLeader"


def test_certificates_lets_an_authority_sign_for_the_api_while_it_is_related(one_unit: Deployment, tmp_path: Path):
    juju = one_unit.juju
    client = Client(one_unit, tmp_path)
    address = client.log_in()

    def issuer() -> str:
        pem = until("a certificate", lambda: from_outside(one_unit, CERTIFICATE, address))
        return x509.load_pem_x509_certificate(pem.encode()).issuer.rfc4514_string()

    cluster_issuer = issuer()
    juju.deploy(charm_files.signer(one_unit.charm, tmp_path), "company", to=PLACEMENT)

    juju.integrate(f"{APP}:certificates", "company")
    until("the company's signature", lambda: issuer() == "CN=company" != cluster_issuer)
    assert client.log_in()

    juju.remove_relation(f"{APP}:certificates", "company")
    until("the cluster's own signature", lambda: issuer() == cluster_issuer)
    assert client.log_in()


def test_metrics_endpoint_opens_the_metrics_to_the_network_while_it_is_related(one_unit: Deployment, tmp_path: Path):
    juju = one_unit.juju
    juju.deploy(charm_files.collector(one_unit.charm, tmp_path), "prometheus", to=PLACEMENT)

    juju.integrate(f"{APP}:metrics-endpoint", "prometheus")

    (job,) = json.loads(received(one_unit, "prometheus/0", "scrape_jobs"))
    address = received(one_unit, "prometheus/0", "prometheus_scrape_unit_address")
    request = (SCRAPE, job["static_configs"][0]["targets"][0].replace("*", address), job["metrics_path"])
    until("a sample", lambda: METRIC in from_outside(one_unit, *request))
    assert ALERT in received(one_unit, "prometheus/0", "alert_rules")

    juju.remove_relation(f"{APP}:metrics-endpoint", "prometheus")
    until("a closed port", lambda: not from_outside(one_unit, *request))


def test_cos_agent_gives_a_local_target_alert_rules_and_a_dashboard(one_unit: Deployment, tmp_path: Path):
    juju = one_unit.juju
    juju.deploy(charm_files.collector(one_unit.charm, tmp_path, is_subordinate=not ON_LOCALJUJU), "agent")

    juju.integrate(f"{APP}:cos-agent", "agent")

    config = json.loads(received(one_unit, "agent/0", "config"))
    (job,) = config["metrics_scrape_jobs"]
    (dashboard,) = config["dashboards"]
    assert METRIC in one_unit.on(
        UNIT, "python3", "-c", SCRAPE, *job["static_configs"][0]["targets"], job["metrics_path"]
    )
    assert ALERT in json.dumps(config["metrics_alert_rules"])
    assert json.loads(lzma.decompress(base64.b64decode(dashboard)))["panels"]


def received(deployment: Deployment, unit: str, key: str) -> str:
    """Wait until the collector's unit sees this key in a databag of the controllers, and return its value."""

    def is_active(_: object) -> bool:
        units = deployment.juju.status().get_units(unit.partition("/")[0])
        return unit in units and units[unit].is_active

    deployment.wait(unit, is_active)
    return until(key, lambda: json.loads(deployment.action(unit, "show-received")["json"]).get(key))


def from_outside(deployment: Deployment, program: str, *words: str) -> str:
    command = deployment.machines.outside([sys.executable, "-c", program, *words])
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False).stdout
