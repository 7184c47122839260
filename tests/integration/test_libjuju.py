"""Unmodified python-libjuju connects to three real controllers using our client store's files, and fails over."""

import asyncio
import subprocess
import sys
import time
from collections.abc import Iterator

import pytest
from juju.controller import Controller
from juju.errors import JujuAPIError

from clusters.loopback import Cluster
from controller.api import registration
from controller.api.client.client import Client
from controller.api.client.store import Store
from system.typed_commands import block

PORT = 17070


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("cluster"), 86, tls=True) as cluster:
        cluster.form(3)
        cluster.wait(lambda: all(_is_listening(cluster, n) for n in range(3)), "the API is served")
        yield cluster


@pytest.fixture(scope="module")
def store(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Store:
    """A client store in which the cluster is registered, the same way a user would register it."""
    store = Store(tmp_path_factory.mktemp("client"))
    _, response = cluster.request(0, "POST", "/registration", document={"user": "admin"})

    async def register() -> None:
        async with await Client.register(store, response["registration"], "s3cret", name="prod"):
            pass

    asyncio.run(register())
    assert registration.parse(response["registration"]).controller_uuid == "loopback"
    return store


@pytest.fixture(autouse=True)
def _juju_data(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("JUJU_DATA", str(store.directory))


def _is_listening(cluster: Cluster, n: int) -> bool:
    report = cluster.request(n, "GET", "/report")[1]["manifolds"]["api-server"].get("report") or {}
    return bool(report.get("listening"))


def addresses(cluster: Cluster) -> set[str]:
    return {f"{cluster.address(n)}:{PORT}" for n in range(3)}


async def test_libjuju_connects_with_the_store_files_and_lists_models(cluster: Cluster, store: Store) -> None:
    juju = Controller()
    await juju.connect()
    try:
        assert juju.controller_uuid == "loopback"
        assert juju.controller_name == "prod"
        assert await juju.list_models() == ["controller"]
        assert set(await juju.api_endpoints) == addresses(cluster)
        info = juju.connection().info
        assert {f"{a['value']}:{a['port']}" for group in info["servers"] for a in group} == addresses(cluster)
        assert info["user-info"]["controller-access"] == "superuser"
        # libjuju's pinger sends this request on connecting, and then every ten seconds.
        await juju.connection().rpc({"type": "Pinger", "request": "Ping", "version": 1})
        assert await juju.get_cloud() == "ha-controller"
        assert [user.username for user in await juju.get_users()] == ["admin"]
        # libjuju tries the store's first endpoint first, which is the one that last accepted a login.
        assert juju.connection().endpoint == store.find("prod").entry.api_endpoints[0]
    finally:
        await juju.disconnect()


@pytest.mark.long
def test_the_manuals_command_lists_the_models(store: Store) -> None:
    command = block("use-the-api", "From Python", 1)
    command = command.replace("~/.local/share/ha-controller python", f"{store.directory} {sys.executable}")

    assert subprocess.check_output(["bash", "-c", command], text=True, timeout=60) == "['controller']\n"


async def test_libjuju_uses_the_stored_name_and_reports_a_wrong_password(cluster: Cluster, store: Store) -> None:
    juju = Controller()
    entry = store.find("prod").entry
    with pytest.raises(JujuAPIError, match="invalid entity name or password"):
        await juju.connect(endpoint=entry.api_endpoints[0], username="admin", password="wrong", cacert=entry.ca_cert)


async def test_libjuju_fails_over_when_its_controller_is_killed(cluster: Cluster) -> None:
    juju = Controller()
    await juju.connect("prod")
    try:
        before = juju.connection().endpoint
        lost = next(n for n in range(3) if f"{cluster.address(n)}:{PORT}" == before)
        cluster.kill(lost)
        deadline = time.monotonic() + 60
        while True:
            try:
                async with asyncio.timeout(20):
                    assert await juju.list_models() == ["controller"]
                break
            except Exception:
                # libjuju reconnects automatically, but fails the requests made in the meantime.
                assert time.monotonic() < deadline, "it does not come back"
                await asyncio.sleep(0.2)
        assert juju.connection().endpoint != before
        assert juju.connection().endpoint in addresses(cluster)
    finally:
        await juju.disconnect()
        cluster.start(lost)
        await asyncio.to_thread(cluster.wait, lambda: cluster.serving(0, 1, 2), "all serve again")
