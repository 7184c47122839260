"""A Django site keeps its rows through a new relation and a database restore, while another application writes.

On a real Juju, the site is in another model, and relates through an offer. localjuju has no offers.
"""

import json
from pathlib import Path

import charm_files
import pytest
from customer import Customer
from deployment import APP, Deployment, until
from machines import ON_LOCALJUJU

pytestmark = pytest.mark.long

OFFER = "ha"
ADMIN_PAGE = """
import urllib.request as web
browser = web.build_opener(web.ProxyHandler({}), web.HTTPCookieProcessor())
print(browser.open("http://127.0.0.1:8000/enter-admin", timeout=60).read().decode())
"""


class Site:
    """An application of the `djangosite` charm. `provider` is the database provider's name in the site's model."""

    def __init__(self, model: Deployment, name: str, provider: str) -> None:
        self.model = model
        self.name = name
        self.provider = provider
        self.customer = Customer(model, f"{name}/0")

    def database(self) -> str | None:
        """Return the name of the database that the site's unit uses, or None."""
        status = self.model.juju.status()
        self.model.machines.learn(status)
        unit = status.apps[self.name].units.get(f"{self.name}/0")
        assert unit is None or not unit.is_error, f"a hook of {self.name} has failed"
        return unit.workload_status.message if unit and unit.is_active else None

    def relate(self) -> str:
        self.model.juju.integrate(self.name, self.provider)
        return until(f"a database for {self.name}", self.database)

    def run(self, *words: str) -> str:
        return self.model.on(f"{self.name}/0", *words)

    def process(self) -> str:
        return self.run("systemctl", "show", "site", "-p", "MainPID", "--value")


@pytest.fixture
def site_model(deployment: Deployment, request: pytest.FixtureRequest) -> Deployment:
    return deployment if ON_LOCALJUJU else Deployment(request.getfixturevalue("other_model"), deployment.charm)


def test_a_site_keeps_its_rows_through_a_new_relation_and_a_restore_while_another_writes(
    deployment, site_model, tmp_path
):
    site, neighbour = deploy(deployment, site_model, tmp_path)
    neighbour.relate()
    with neighbour.customer:
        neighbour.customer.check("the deployment")
        neighbours_process = neighbour.process()
        database = site.relate()
        with site.customer:
            site.customer.check("the deployment")
            check_admin(site)

            remove_relation(deployment, site, database)
            neighbour.customer.check("the removal of the site's relation")
            assert site.relate() == database
            site.customer.check("a new relation")

        saved = site.customer.listed()
        backup = deployment.action(f"{APP}/0", "create-backup")["file"]
        with site.customer:
            site.customer.check("the backup")
        assert site.customer.listed() > saved

        restore(deployment, site, backup, database)
        assert site.customer.listed() == saved
        check_admin(site)
        site.customer.acknowledged = list(saved)
        with site.customer:
            site.customer.check("the restore")

        deployment.action(f"{APP}/leader", "drop-database", database=database, confirm=database)
        neighbour.customer.check("the restore and the drop of the site's database")
        assert neighbour.process() == neighbours_process

    assert set(neighbour.customer.acknowledged) <= neighbour.customer.listed()
    assert not neighbour.customer.listed() & site.customer.listed()
    assert set(databases(deployment)) == {site.database(), neighbour.database()}
    deployment.settle(1)
    assert not site_model.failed_hooks()


def deploy(deployment: Deployment, site_model: Deployment, folder: Path) -> tuple[Site, Site]:
    charm = charm_files.django_site(deployment.charm, folder)
    deployment.juju.deploy(deployment.charm, APP)
    deployment.juju.deploy(charm, "neighbour")
    site_model.juju.deploy(charm, "site")
    provider = f"{APP}:controller"
    neighbour = Site(deployment, "neighbour", provider)
    if site_model is not deployment:
        model = deployment.juju.show_model().short_name
        deployment.juju.cli("offer", f"{model}.{provider}", OFFER, include_model=False)
        site_model.juju.cli("consume", f"{model}.{OFFER}")
        provider = OFFER
    deployment.settle(1)
    return Site(site_model, "site", provider), neighbour


def databases(deployment: Deployment) -> dict[str, dict]:
    rows = json.loads(deployment.action(f"{APP}/leader", "list-databases")["json"])
    return {database["name"]: database for database in rows}


def check_admin(site: Site) -> None:
    """Check the admin page's links to individual days, which use Django's date functions."""
    assert "placed__day=" in site.run("python3", "-c", ADMIN_PAGE)


def remove_relation(deployment: Deployment, site: Site, database: str) -> None:
    juju = site.model.juju
    juju.remove_relation(site.name, site.provider)
    until("the end of the relation", lambda: not juju.status().apps[site.name].relations and not site.database())
    until("an unused database", lambda: not databases(deployment)[database]["in-use"])


def restore(deployment: Deployment, site: Site, backup: str, database: str) -> None:
    (application,) = databases(deployment)[database]["used-by"]
    restored = deployment.action(f"{APP}/0", "restore-database", file=backup, database=database)["database"]
    assert site.database() == database
    deployment.action(f"{APP}/leader", "hand-over-database", database=restored, application=application)
    until("the site on the restored database", lambda: site.database() == restored)
