"""The API of real controllers on real Dqlite: registration, login, addresses, models, and losing a controller."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from clusters import hactl
from clusters.api_cluster import PORT, api, form, log_in, opened, register
from clusters.loopback import Cluster
from controller.api.connection import Connection
from controller.api.messages import RPCError
from demo import pace

REVOKED = "it closed the connection: this login is no longer valid: log in again"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, 85, tls=True) as made:
        made.constants["controller.api.passwords._LOG2_N"] = 6  # Nobody guesses here.
        yield made


def test_registered_user_logs_in_at_any_surviving_controller(cluster: Cluster):
    form(cluster, 3)
    told = opened(cluster, 0)

    opened_before: list[Connection] = []

    async def play() -> None:
        await register(cluster, 1, told, "s3cret")
        with pytest.raises(RPCError, match="not valid"):
            await register(cluster, 2, told, "other")
        for n in range(3):
            made, result = await log_in(cluster, n, told, "s3cret")
            assert made.controller_id == str(n)
            assert result.controller_tag == "controller-loopback"
            assert result.epoch is not None
            assert result.epoch.number == cluster.epoch(n)
            assert [str(a) for g in result.servers for a in g] == [f"{cluster.address(i)}:{PORT}" for i in range(3)]
            found = await made.call("ModelManager", 9, "ListModelSummaries", None, dict[str, Any])
            assert [r["result"]["name"] for r in found["results"]] == ["controller"]
            await made.call("Controller", 11, "ConfigSet", {"config": {"juju-mgmt-space": f"space-{n}"}})
            with pytest.raises(RPCError, match="no setting"):
                await made.call("Controller", 11, "ConfigSet", {"config": {"cluster-uuid": "x"}})
            opened_before.append(made)
        with pytest.raises(RPCError, match="invalid entity name or password"):
            await log_in(cluster, 0, told, "wrong")

        # An operator resets the password on one controller: the old one opens nothing any more, anywhere.
        again = opened(cluster, 0)
        await register(cluster, 1, again, "n3w")
        async with asyncio.timeout(5 * pace.slowness()):
            assert {await made.until_over() for made in opened_before} == {REVOKED}
        for made in opened_before:
            await made.close()

        leader = cluster.leader(0)
        assert leader is not None
        cluster.kill(leader)
        left = next(n for n in range(3) if n != leader)
        made, _ = await log_in(cluster, left, told, "n3w")
        config = await made.call("Controller", 11, "ControllerConfig", None, dict[str, Any])
        assert config["config"]["juju-mgmt-space"] == "space-2"
        await made.close()

    asyncio.run(play())


@pytest.mark.long
def test_removing_a_controller_ends_its_api_connections(cluster: Cluster):
    form(cluster, 3)
    told = opened(cluster, 0)
    removed = next(n for n in range(3) if n != cluster.leader(0))

    async def play() -> None:
        await register(cluster, 0, told, "pw")
        made, _ = await log_in(cluster, removed, told, "pw")
        cluster.configure([n for n in range(3) if n != removed], departed=[str(removed)])
        await asyncio.to_thread(cluster.wait, lambda: len(cluster.roles(cluster.leader(0) or 0)) == 2, "it is removed")
        async with asyncio.timeout(5 * pace.slowness()):
            assert await made.until_over() == REVOKED
        await made.close()

    asyncio.run(play())


def test_registration_for_unknown_user_is_refused_and_lists_users(cluster: Cluster):
    form(cluster, 1)

    status, answer = cluster.request(0, "POST", "/registration", document={"user": "nobody"})

    assert (status, answer["error"]) == (400, "Refused")
    assert "admin" in answer["reason"]


def test_changed_api_port_is_served_without_a_restart(cluster: Cluster):
    cluster.constants["controller.apiserver.apiserver._POLL_SECONDS"] = 0.2
    form(cluster, 1)
    pid = cluster.pid(0)

    cluster.configure([0], **{"api-port": PORT + 1})

    wanted = [f"{cluster.address(0)}:{PORT + 1}"]
    cluster.wait(lambda: api(cluster, 0).get("listening") == wanted, "the other port is served")
    assert cluster.pid(0) == pid


def test_without_tls_api_is_off_and_add_user_fails(tmp_path: Path):
    with Cluster(tmp_path, 85) as cluster:
        cluster.form(1)

        cluster.wait(lambda: "TLS is off" in api(cluster, 0).get("reason", ""), "the reason is told")
        added = hactl.run(cluster.state_dir(0), "add-user", "ann")
        assert (added.returncode, added.stdout) == (1, "")
        assert "controller.conf specifies `tls: off`" in added.stderr
        assert [user["name"] for user in hactl.ask(cluster.state_dir(0), "users")["users"]] == ["admin"]
