"""Fixtures for the charm's integration tests: the packed charm, deployments, timeouts and failure reports."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import jubilant
import pytest
import pytest_asyncio
from deployment import APP, WAIT_SECONDS, Deployment
from juju.application import Application
from machines import ON_LOCALJUJU, ensure_second_network
from pytest_operator.plugin import OpsTest

ROOT = Path(__file__).resolve().parents[2]
# Make the code under test and the shared test support importable.
sys.path[:0] = [str(ROOT / folder) for folder in ("lib", "src", "tests/support")]

UNITS = 3


def pytest_configure(config: pytest.Config) -> None:
    if ON_LOCALJUJU:
        config.option.destructive_mode = True  # There is no LXD in which charmcraft could pack.


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    with_libjuju = [item for item in items if "ops_test" in item.fixturenames]
    if with_libjuju and jubilant.Juju().version().major >= 4:
        for item in with_libjuju:
            item.add_marker(pytest.mark.skip(reason="pytest-operator needs python-libjuju, which refuses Juju 4"))


@pytest.fixture(scope="session", autouse=True)
def _second_network() -> None:
    """Create the network for the binding tests. It must exist before any model, because Juju discovers subnets then."""
    if not ON_LOCALJUJU:
        ensure_second_network()


@pytest.fixture(scope="session")
def waits() -> dict[str, float]:
    """How long to wait for units, and how long they must be idle. A real cloud has to provision machines first."""
    return {"timeout": 120, "idle_period": 1} if ON_LOCALJUJU else {"timeout": 1200, "idle_period": 15}


@pytest_asyncio.fixture(scope="module")
async def built_charm(ops_test: OpsTest) -> Path:
    """The charm for pytest-operator: CHARM_PATH, or what charmcraft packs now."""
    if charm_path := os.environ.get("CHARM_PATH"):
        return Path(charm_path)
    # Pack a copy, because build_charm deletes the `build` directory, and ours holds more than charmcraft's output.
    sources = ops_test.tmp_path / "sources"
    shutil.copytree(ROOT, sources, ignore=shutil.ignore_patterns(".*", "build", "tests", "__pycache__"))
    return await ops_test.build_charm(sources)


@pytest_asyncio.fixture(scope="module")
async def app(ops_test: OpsTest, built_charm: Path, waits: dict[str, float]) -> Application:
    """An application with three active units. Existing units in the model are reused."""
    model = ops_test.model
    if APP not in model.applications:
        await model.deploy(built_charm, application_name=APP, num_units=UNITS)
    elif missing := UNITS - len(model.applications[APP].units):
        await model.applications[APP].add_unit(missing)
    await model.wait_for_idle(apps=[APP], status="active", raise_on_error=True, wait_for_exact_units=UNITS, **waits)
    return model.applications[APP]


@pytest.fixture(scope="session")
def charm_file() -> Path:
    """The packed charm: CHARM_PATH, or what scripts/pack makes now."""
    if charm_path := os.environ.get("CHARM_PATH"):
        return Path(charm_path).absolute()
    command = [ROOT / "scripts" / "pack", *(["--assemble"] if ON_LOCALJUJU else [])]
    packed = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
    return Path(packed.strip().splitlines()[-1])


@contextlib.contextmanager
def deployed(charm_file: Path) -> Iterator[Deployment]:
    """Yield a new model for the charm. At the end, check that no hook has failed in it."""
    with jubilant.temp_model() as juju:
        juju.wait_timeout = WAIT_SECONDS
        deployment = Deployment(juju, charm_file)
        try:
            yield deployment
        finally:
            deployment.stop_writing()
        assert not deployment.failed_hooks()


@pytest.fixture
def deployment(request: pytest.FixtureRequest) -> Iterator[Deployment]:
    # On localjuju, the quick tests deploy the source tree, because hooks can then be forked, which is faster.
    is_quick = ON_LOCALJUJU and not os.environ.get("CHARM_PATH") and not request.node.get_closest_marker("long")
    with deployed(ROOT if is_quick else request.getfixturevalue("charm_file")) as deployment:
        yield deployment


@pytest.fixture(scope="module")
def three_units(charm_file: Path) -> Iterator[Deployment]:
    with deployed(charm_file) as deployment:
        deployment.deploy(UNITS)
        yield deployment


@pytest.fixture(scope="module")
def one_unit(charm_file: Path) -> Iterator[Deployment]:
    with deployed(charm_file) as deployment:
        deployment.deploy(1)
        yield deployment


@pytest.fixture
def other_model() -> Iterator[jubilant.Juju]:
    with jubilant.temp_model() as juju:
        yield juju


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Function) -> Iterator[None]:
    """Add the model's status and its logged warnings to the report of a failed test."""
    report = yield
    if report.failed and (model := _find_model(item)):
        for words in (["status"], ["debug-log", "--replay", "--no-tail", "--level", "WARNING"]):
            command = ["juju", *words, "--model", model]
            process = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
            report.sections.append((" ".join(command), process.stdout + process.stderr))
    return report


def _find_model(item: pytest.Function) -> str | None:
    fixtures = getattr(item, "funcargs", {})
    if "ops_test" in fixtures:
        return fixtures["ops_test"].model_full_name
    if deployment_fixture := fixtures.get("deployment") or fixtures.get("three_units") or fixtures.get("one_unit"):
        return deployment_fixture.juju.model
    return fixtures["juju"].model if "juju" in fixtures else None
