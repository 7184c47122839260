"""`Client.register`: it sets the password and stores the cluster, and a failure does not use up the registration."""

from __future__ import annotations

from pathlib import Path

import pytest

from clusters.api_client import PACE, Cluster, play
from controller.api import passwords, registration
from controller.api.client.client import Client, Denied, NotNow
from controller.api.client.entries import Account, Entry
from controller.api.client.store import LOCK, Store, StoreError
from controller.api.registration import BadRegistration, Registration
from dbaccessor import errors
from fakes.fake_domain import UUID


async def open_registration(cluster, users, addresses, controller_name="prod"):
    """Open a registration for admin in `users`, and return its registration string."""
    secret = passwords.new_secret()
    await users.open_registration("admin", passwords.hash_secret(secret), 60)
    invitation = Registration(
        user="admin",
        secret=secret,
        controller_name=controller_name,
        controller_uuid=UUID,
        ca_cert=cluster.ca_cert,
        addresses=tuple(addresses),
    )
    return registration.render(invitation)


def test_unwritable_store_does_not_use_up_the_registration(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        users = cluster.all[0].fakes.users
        text = await open_registration(cluster, users, [cluster.addresses[0]])
        (tmp_path / "hers" / LOCK).mkdir(parents=True)  # It can be read, and not written.
        with pytest.raises(StoreError, match="cannot be updated"):
            await Client.register(Store(tmp_path / "hers"), text, "new", pace=PACE)
        async with await Client.register(cluster.store, text, "new", pace=PACE):
            pass

    play(tmp_path, story)


def test_register_skips_a_controller_without_a_leader(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        async def register(user: str, *_: str) -> bool:
            raise errors.NotReady("there is no leader")

        for served in cluster.all[:2]:  # They are on the wrong side of a cut.
            served.fakes.users.register = register  # type: ignore[method-assign]
        users = cluster.all[2].fakes.users
        text = await open_registration(cluster, users, cluster.addresses)
        cluster.all[0].fakes.users.give("admin", "new")
        async with await Client.register(cluster.store, text, "new", pace=PACE) as client:
            await client.call("Pinger", 1, "Ping")
        assert users.known["admin"].password_hash is not None

        cluster.all[2].fakes.users.register = register  # type: ignore[method-assign]
        with pytest.raises(NotNow) as raised:
            await Client.register(cluster.store, text, "new", pace=PACE)
        assert all(f"{a}: the controllers are temporarily unavailable" in str(raised.value) for a in cluster.addresses)

    play(tmp_path, story)


def test_register_sets_the_password_and_stores_the_cluster_once(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        for served in cluster.all:
            served.fakes.users = cluster.all[0].fakes.users
        users = cluster.all[0].fakes.users
        text = await open_registration(cluster, users, ["127.0.0.1:1", cluster.addresses[0]], "ha-controller")
        cluster.store.add("taken", Entry("another", (), ""), Account("admin"))
        with pytest.raises(StoreError, match="choose a different name"):
            await Client.register(cluster.store, text, "new", name="taken", pace=PACE)
        with pytest.raises(BadRegistration):
            await Client.register(cluster.store, text[:-9], "new", pace=PACE)
        with pytest.raises(Denied, match="empty"):
            await Client.register(cluster.store, text, "", pace=PACE)
        async with await Client.register(cluster.store, text, "new", name="prod", pace=PACE) as client:
            await client.call("Pinger", 1, "Ping")
        known = cluster.store.find()
        assert (known.name, known.account) == ("prod", Account("admin", "new"))
        assert known.entry.api_endpoints[0] == cluster.addresses[0]
        assert set(known.entry.api_endpoints) == set(cluster.addresses)
        with pytest.raises(Denied, match="not valid"):
            await Client.register(cluster.store, text, "other", name="prod", pace=PACE)
        async with await cluster.connect():
            pass

    play(tmp_path, story)
