"""Members with host names, and members that move. Each scenario has its own network and /etc/hosts."""

import asyncio
import contextlib
import json
import shutil
import signal
import time

import msgspec
import pytest

import dbaccessor
from clusters.embedded_members import Members
from dbaccessor import dbapi
from dbaccessor.state.store import Store
from plugins import member_processes
from samples import state_directories
from system import private_dns

SOCKETS = shutil.ignore_patterns("*.socket")


def stop(members, n):
    """Stop the member as a service manager would."""
    members.processes[n].stdin.close()
    members.processes[n].wait(60)
    member_processes.send(members.root / str(n), signal.SIGTERM)
    member_processes.require_none(members.root / str(n), 60)
    members.kill(n)


def wait_until_healthy(members, *numbers):
    def is_healthy(status):
        return status["state"] == "serving" and status["cluster"]["may-lose"] == 1

    return [members.wait_for_status(n, is_healthy)["cluster"] for n in numbers or members.processes]


def wait_for_reason(members, n, text):
    return members.wait_for_status(n, lambda status: any(text in wait["reason"] for wait in status["waits"]))


def write(db, key):
    """A connection whose leader has stopped fails once."""
    deadline = time.monotonic() + 60
    while True:
        try:
            db.execute("CREATE TABLE IF NOT EXISTS t (key PRIMARY KEY)")
            db.execute("INSERT OR IGNORE INTO t VALUES (?)", (key,))
            return db.commit()
        except (dbapi.Unavailable, dbapi.CommitInDoubt):
            assert time.monotonic() < deadline
            db.rollback()


def keys(db):
    return {key for (key,) in db.execute("SELECT key FROM t")}


def shown(cluster, key):
    return {member["controller-id"]: member[key] for member in cluster["members"]}


def with_ids(addresses):
    return dict(zip("abc", addresses, strict=True))


def names_story(hosts, folder, rolls):
    with Members(folder) as members:
        members.addresses[:] = "db-0", "db-1:9001", "db-2:9002"
        # The first address of db-1 is of no machine. db-2 is reached at another address than it listens on.
        hosts.set({"db-1": ["fd00::9", "127.0.1.2"]})
        options = [{}, {}, {"listen": "0.0.0.0"}]
        for n in range(3):
            members.start(n, **options[n])
        wait_for_reason(members, 1, "member db-2:9002: db-2 port 9002 is not responding: the name db-2 does not")
        hosts.set({"db-2": "127.0.1.3"})
        wait_for_reason(members, 0, "this member cannot listen: the name db-0 does not resolve")
        hosts.set({"db-0": "127.0.1.1"})
        assert [members.said(n) for n in range(3)] == ["ready"] * 3
        before, client = wait_until_healthy(members)[0], members.connect()
        write(client, "first")

        for n in rolls:
            stop(members, n)
            hosts.set({f"db-{n}": f"127.0.2.{n + 1}"})
            members.start(n, **options[n])
            wait_until_healthy(members)
            write(client, n)

        async def count():
            async with await dbaccessor.connect_async(members="db-1:9001", tls=members.outside["tls"]) as db:
                return await db.scalar("SELECT count(*) FROM t", deadline_seconds=60)

        assert asyncio.run(count()) == 1 + len(rolls)
        assert shown(wait_until_healthy(members)[0], "dqlite-id") == shown(before, "dqlite-id")
        assert list(shown(before, "address").values()) == ["db-0:17666", "db-1:9001", "db-2:9002"]


@pytest.mark.parametrize("rolls", [[0], pytest.param([2, 1, 0], marks=pytest.mark.long)], ids=["one", "all"])
@pytest.mark.long
def test_members_with_names_wait_for_them_and_follow_them(tmp_path, rolls):
    private_dns.run(names_story, tmp_path, rolls)


def swapped_names_story(hosts, folder):
    with Members(folder) as members:
        members.addresses[:] = "db-0", "db-1", "db-2"
        hosts.set({f"db-{n}": f"127.0.1.{n + 1}" for n in range(3)})
        members.form()
        stop(members, 2)
        hosts.set({"db-2": "127.0.1.2"})
        wait_for_reason(members, 0, "member db-2: db-2 is now used by member db-1 instead")
        write(members.connect(), "meanwhile")

        hosts.set({"db-2": ["127.0.1.2", "127.0.2.3"]})
        members.start(2)

        assert set(shown(wait_until_healthy(members)[0], "role")) == {"db-0", "db-1", "db-2"}


@pytest.mark.long
def test_name_that_resolves_to_another_member_is_reported_and_its_other_address_is_tried(tmp_path):
    private_dns.run(swapped_names_story, tmp_path)


def rolling_story(_, folder, has_ids, rolls):
    with Members(folder) as members:

        def listed():
            return with_ids(members.addresses) if has_ids else list(members.addresses)

        members.form(members=listed())
        before = wait_until_healthy(members)[0]
        outside = members.connect(members=listed())
        beside = dbaccessor.connect(folder / "0", wait_seconds=30)

        for n in rolls:
            stop(members, n)
            members.addresses[n] = f"127.0.2.{n + 1}"
            members.start(n, members=listed())
            wait_until_healthy(members)
            write(outside, f"outside {n}")
            write(beside, f"beside {n}")

        assert len(keys(outside)) == 2 * len(rolls)
        for cluster in wait_until_healthy(members):
            assert shown(cluster, "dqlite-id") == shown(before, "dqlite-id")
            assert list(shown(cluster, "address").values()) == [f"{a}:17666" for a in members.addresses]


def test_a_member_that_returns_with_a_new_address_is_followed(tmp_path):
    private_dns.run(rolling_story, tmp_path, True, [2])


@pytest.mark.long
@pytest.mark.parametrize("has_ids", [True, False])
def test_a_rolling_restart_with_new_addresses_keeps_the_quorum_and_the_clients(tmp_path, has_ids):
    private_dns.run(rolling_story, tmp_path, has_ids, [2, 1, 0])


def swap_story(_, folder):
    with Members(folder) as members:
        members.form(members=with_ids(members.addresses))
        before = wait_until_healthy(members)[0]
        client = members.connect()
        write(client, "before")

        members.kill(1, 2)
        members.addresses[1:] = reversed(members.addresses[1:])
        members.start(1, 2, members=with_ids(members.addresses))

        assert shown(wait_until_healthy(members)[0], "dqlite-id") == shown(before, "dqlite-id")
        assert not list(folder.glob("*/aside"))
        write(client, "swapped")

        # A pod without a volume returns at a new address.
        members.kill(2)
        shutil.rmtree(folder / "2")
        members.addresses[2] = "127.0.2.3"
        members.start(2, members=with_ids(members.addresses))
        assert members.said(2) == "ready"
        wait_until_healthy(members)
        members.kill(0)
        write(client, "with the empty one")
        assert len(keys(client)) == 3


@pytest.mark.long
def test_two_members_swap_their_addresses_and_one_moves_without_its_disk(tmp_path):
    private_dns.run(swap_story, tmp_path)


def upgrade_story(_, folder):
    for n in range(3):
        state_directories.unpack(f"format-3/connect-{n}.tar.gz", folder / str(n))
    identities = [json.loads((folder / str(n) / "identity.json").read_text()) for n in range(3)]
    with Members(folder) as members:
        members.addresses[:] = state_directories.ADDRESSES
        members.form(secret=None)
        write(dbaccessor.connect(folder / "0", wait_seconds=30), "upgraded")
        assert {cluster["id"] for cluster in wait_until_healthy(members)} == {identities[0]["epoch"]["tag"]}

        stop(members, 1)
        members.addresses[1] = "127.0.2.2"
        members.start(1, secret=None)

        dqlite_ids = shown(wait_until_healthy(members)[0], "dqlite-id")
        assert sorted(map(int, dqlite_ids.values())) == sorted(identity["dqlite-id"] for identity in identities)
        assert keys(dbaccessor.connect(folder / "1", wait_seconds=30)) == {"upgraded"}
        assert not list(folder.glob("*/aside"))


@pytest.mark.long
def test_members_of_version_0_3_0_get_one_id_after_a_full_stop_and_can_then_move(tmp_path):
    private_dns.run(upgrade_story, tmp_path)


def renamed_story(hosts, folder):
    with Members(folder) as members:
        members.form()
        before = wait_until_healthy(members)[0]
        members.kill(0, 1, 2)
        members.addresses[:] = "db-0", "db-1", "db-2"
        hosts.set({f"db-{n}": f"127.0.1.{n + 1}" for n in range(3)})

        for _ in range(2):
            members.form()
            assert shown(wait_until_healthy(members)[0], "dqlite-id") == shown(before, "dqlite-id")
            assert members.status(0)["conf"]["db-bind-addresses"].keys() == shown(before, "role").keys()
            members.kill(0, 1, 2)


@pytest.mark.long
def test_members_without_ids_all_move_at_the_same_time(tmp_path):
    private_dns.run(renamed_story, tmp_path)


def clone(members, original, copy):
    """Copy a state directory as a disk image would, so that the member cannot tell that it is a copy."""
    shutil.copytree(members.root / str(original), members.root / str(copy), ignore=SOCKETS)
    store = Store(members.root / str(copy))
    store.save_identity(msgspec.structs.replace(store.identity(), fingerprint=store.fingerprint()))


def second_process_story(_, folder):
    with Members(folder, count=4) as members:
        *first, elsewhere = members.addresses
        members.start(0, 1, 2, members=with_ids(first))
        wait_until_healthy(members)
        members.freeze(2)
        clone(members, 2, 3)
        members.thaw(2)
        wait_until_healthy(members)
        client = members.connect(members=first)

        # Beside the original, the copy does not start, and does not take over when the original stops.
        members.start(3, members=with_ids([*first[:2], elsewhere]))
        wait_for_reason(members, 3, "has accepted another process as member c")
        write(client, "beside the copy")
        stop(members, 2)
        write(client, "without the original")
        assert members.status(3)["cluster"]["health"] == "down"
        members.kill(3)

        # In place of a frozen original, the copy runs. When the original wakes up, it stops.
        members.start(2, members=with_ids(first))
        wait_until_healthy(members)
        members.freeze(2)
        members.start(3, members=with_ids([*first[:2], elsewhere]))
        wait_until_healthy(members, 0, 1, 3)
        members.thaw(2)
        wait_for_reason(members, 2, "has accepted another process as member c")
        assert members.status(2)["cluster"]["health"] == "down"
        write(client, "with the copy")

        assert shown(wait_until_healthy(members, 0, 1, 3)[0], "address")["c"] == f"{elsewhere}:17666"
        assert len(keys(client)) == 3


@pytest.mark.long
def test_two_processes_of_one_member_never_run_concurrently(tmp_path):
    private_dns.run(second_process_story, tmp_path)


def laptop_story(hosts, folder):
    with Members(folder) as members:
        laptop = {"directory": str(folder / "laptop"), "address": "127.0.0.1", "members": [], "secret": None}
        members.start(1, **laptop)
        assert members.said(1) == "ready"
        with contextlib.closing(dbaccessor.connect(folder / "laptop", wait_seconds=30)) as db:
            write(db, "from the laptop")
        members.kill(1)
        members.addresses[:] = "db-0", "db-1", "db-2"
        hosts.set({f"db-{n}": f"127.0.1.{n + 1}" for n in range(3)})

        # The server is not the one with the lowest id, which would found a cluster if no member had data.
        shutil.copytree(folder / "laptop", folder / "1", ignore=SOCKETS)
        members.start(1, members=None)
        assert members.said(1) == "ready"
        stop(members, 1)
        members.form()

        assert set(shown(wait_until_healthy(members)[0], "role")) == {"127.0.0.1", "db-0", "db-2"}
        members.kill(1)
        assert keys(members.connect()) == {"from the laptop"}


@pytest.mark.long
def test_a_laptops_database_moves_to_a_server_and_grows_into_three(tmp_path):
    private_dns.run(laptop_story, tmp_path)


@pytest.mark.long
def test_a_laptops_database_of_version_0_3_0_grows_too(tmp_path):
    state_directories.unpack("format-3/laptop.tar.gz", tmp_path / "laptop")
    private_dns.run(laptop_story, tmp_path)
