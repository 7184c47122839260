"""The cluster's own list of credentials protects a database from members whose grants are outdated."""

import contextlib

import msgspec
import pytest

from clusters.applications import MEMBERS, Application, elected_leader, publish
from clusters.applications import stack as stack
from clusters.loopback import Cluster
from clusters.offline import hactl
from controller.unit.database_records import Credential
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.wire import RequestType
from dbaccessor.network.tls import grants


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path, block=172, tls=True) as cluster:
        cluster.form(len(MEMBERS))
        yield cluster


def list_credentials(cluster, *applications, **record_changes):
    """Do what the leader unit's hook does, and return the response's status."""
    records = cluster.request(0, "GET", "/databases/records", 30)[1]["records"]
    by_name = {record["name"]: record | record_changes for record in records}
    credentials = [
        Credential(grants.digest(each.database, each.grant.authority), by_name[each.database]) for each in applications
    ]
    return cluster.request(0, "POST", "/databases/credentials", 30, {"credentials": msgspec.to_builtins(credentials)})[
        0
    ]


def can_open(application):
    answer = application.client().ask(RequestType.OPEN, (application.database, 0, ""))
    assert answer == wire.Empty() or "credential" in answer.message, answer
    return answer == wire.Empty()


def back_up(cluster):
    assert hactl("--state-dir", cluster.state_dir(0), "backup", cluster.root / "night.tar").returncode == 0


def restore(cluster):
    """Restore on member 0, and wait until another member leads."""
    cluster.kill(*MEMBERS)
    restored = hactl(
        "--state-dir", cluster.state_dir(0), "restore", cluster.root / "night.tar", "--put-aside", "--partial"
    )
    assert restored.returncode == 0, restored.stderr
    cluster.start(*MEMBERS)
    cluster.settled(len(MEMBERS))
    cluster.wait(
        lambda: elected_leader(cluster) != 0 or not cluster.request(0, "POST", "/switchover", 30, {}), "a new leader"
    )
    cluster.settled(len(MEMBERS))


def test_a_revoked_credential_loses_its_database_although_no_grant_has_changed(cluster, tmp_path, stack):
    shop, blog = (Application(cluster, tmp_path / name, stack) for name in ("shop", "blog"))
    publish(cluster, shop.grant, blog.grant)
    assert list_credentials(cluster, shop, blog) == 200
    revoked, kept = shop.opened(), blog.opened()

    assert list_credentials(cluster, blog) == 200

    with contextlib.suppress(ConnectionResetError):
        assert revoked.stream.recv(1) == b""
    assert not can_open(shop)
    assert kept.query("SELECT 1").rows == ((1,),)
    assert list_credentials(cluster, shop, blog, owner="its owner before a restore") == 400
    assert not can_open(shop)


def test_after_a_restore_only_credentials_that_are_valid_then_and_now_open_a_database(cluster, tmp_path, stack):
    kept, revoked, former_owner, receiver = (Application(cluster, tmp_path / name, stack) for name in "abcd")
    receiver.database = former_owner.database
    receiver.grant = msgspec.structs.replace(receiver.grant, database=receiver.database)
    applications = (kept, revoked, former_owner, receiver)
    publish(cluster, *(each.grant for each in applications))
    assert list_credentials(cluster, kept, revoked, former_owner) == 200
    back_up(cluster)
    assert list_credentials(cluster, kept, receiver) == 200
    assert can_open(receiver)

    restore(cluster)

    assert [can_open(each) for each in applications] == [True, False, False, False]


@pytest.mark.long
def test_after_restoring_a_backup_that_lists_no_credentials_every_application_waits_for_a_hook(
    cluster, tmp_path, stack
):
    shop = Application(cluster, tmp_path / "shop", stack)
    publish(cluster, shop.grant)
    back_up(cluster)

    restore(cluster)

    assert not can_open(shop)
    assert list_credentials(cluster, shop) == 200
    assert can_open(shop)
