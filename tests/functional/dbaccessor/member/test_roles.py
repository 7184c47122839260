"""Roles in real clusters: which members become voters, stay voters, and count as healthy."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import resource
import signal
import time

import pytest

from clusters import dqlite_nodes
from clusters.loopback import Cluster
from clusters.offline import insert, rows
from dbaccessor import errors
from dbaccessor.client.connectors import OutsideConnector
from dbaccessor.dqlite.protocol.connection import Member, Role
from dbaccessor.state.identity import controller_of
from message_facts import has_facts
from system import private_network


def section(cluster, n):
    return cluster.status(n).get("cluster") or {"members": [], "advice": "", "health": "", "may-lose": None}


def voters(cluster, n):
    return {number for number, role in cluster.roles(n).items() if role == "voter"}


def test_leader_change_advises_nothing_for_healthy_members(cluster: Cluster):
    cluster.form(3)
    old, problems = cluster.leader(0), set()

    def all_name_another_leader():
        sections = [section(cluster, n) for n in range(3)]
        problems.update(member["problem"] for each in sections for member in each["members"])
        return all(each.get("leader") not in (None, str(old)) and each["health"] == "healthy" for each in sections)

    cluster.request(old, "POST", "/switchover", 20)
    cluster.wait(all_name_another_leader, "all are healthy under another leader")

    assert all(has_facts(problem, "not heard", "leader") for problem in problems - {""})


@pytest.mark.long
def test_two_of_three_serve_after_long_outage_and_second_failure(cluster: Cluster):
    cluster.form(3)
    stays = cluster.leader(0)
    first, second = {0, 1, 2} - {stays}
    cluster.kill(first)
    insert(cluster, range(3), range(3))
    # libdqlite's own role management takes the vote away after four seconds.
    until = time.monotonic() + 5
    while time.monotonic() < until:
        assert voters(cluster, stays) == {0, 1, 2}
        time.sleep(0.25)

    cluster.kill(second)
    cluster.start(first)

    insert(cluster, [first, stays], [3])
    assert rows(cluster, [first, stays]) == [0, 1, 2, 3]
    assert cluster.epoch(stays) == 1


@pytest.mark.long
def test_voters_spread_over_zones_and_failed_voters_are_replaced(cluster: Cluster):
    zones = "aaabc"
    # A stop whose announcement times out must still hand over the vote.
    cluster.constants["dbaccessor.member.peer_watch._ANNOUNCE_SECONDS"] = 0
    cluster.form(3)
    for n, zone in enumerate(zones):
        cluster.generation = 9
        cluster.configure(range(5), [n], **{"failure-domain": zone})
    cluster.wait(lambda: section(cluster, 0)["advice"].startswith("losing zone a stops writes"), "one zone is named")

    def healthy_with_a_voter_in_each_zone():
        said = section(cluster, 3)
        return (said["health"], said["advice"]) == ("healthy", "") and voters(cluster, 3) > {3, 4}

    cluster.start(3, 4)
    cluster.wait(healthy_with_a_voter_in_each_zone, "the voters spread")
    cluster.wait(lambda: cluster.serving(4) and 4 in voters(cluster, 4), "the new voter knows its role")

    assert cluster.terminate(4) == 0
    cluster.wait(lambda: len(voters(cluster, 3) - {4}) == 3, "the vote was handed over")
    cluster.start(4)
    cluster.wait(healthy_with_a_voter_in_each_zone, "the zone has its voter again")
    assert cluster.status(4)["last-handover"]["result"] == "done"

    (dead,) = voters(cluster, 3) - {3, 4}
    cluster.kill(dead)
    cluster.wait(lambda: cluster.roles(3)[dead] == "stand-by", "the dead voter is replaced")

    resource.prlimit(cluster.pid(4), resource.RLIMIT_FSIZE, (0, resource.RLIM_INFINITY))
    cluster.wait(lambda: voters(cluster, 3) == {0, 1, 2, 3} - {dead}, "the voter that cannot write is replaced")
    cluster.wait(lambda: "rejects writes" in section(cluster, 3)["members"][4]["problem"], "the cause is named")
    insert(cluster, range(5), [1])


SMALL_PACKETS_ONLY = """
import subprocess, sys
from pathlib import Path
from clusters.loopback import Cluster
from clusters.offline import insert

with Cluster(Path(sys.argv[1]), tls=True) as cluster:
    cluster.form(3)
    leader = cluster.leader(0)
    cut = (leader + 1) % 3
    rule = f"chain i {{ type filter hook input priority 0; ip daddr {cluster.address(cut)} ip length > 1400 drop; }}"
    subprocess.run(["nft", "-f", "-"], input=f"table inet f {{\\n{rule}\\n}}\\n", text=True, check=True)
    insert(cluster, range(3), range(3))
    said = lambda: cluster.status(leader)["cluster"]
    cluster.wait(lambda: "MTU" in said()["members"][cut]["problem"], "the cause is named")
    assert (said()["may-lose"], said()["health"], cluster.leader(leader)) == (0, "degraded", leader)
    subprocess.run(["nft", "flush", "ruleset"], check=True)
    cluster.wait(lambda: said()["health"] == "healthy", "it catches up")
print("told")
"""


@pytest.mark.long
def test_member_losing_large_packets_is_reported_and_leaves_no_margin(tmp_path):
    assert private_network.run_isolated(SMALL_PACKETS_ONLY, tmp_path) == "told\n"


async def change_roles_as_fast_as_it_goes(cluster: Cluster, count: int, seconds: float) -> int:
    """Cycle every follower through the roles from outside. Return the number of changes made."""
    loop = asyncio.get_running_loop()
    connector = cluster.connector(*range(count))
    end, changes = loop.time() + seconds, 0
    while loop.time() < end:
        connection = await connector.to_leader(deadline=loop.time() + 10)
        try:
            leader = await connection.leader()
            followers = [m for m in await connection.cluster() if (m.dqlite_id, m.name) != leader]
            for member, role in itertools.product(followers, (Role.SPARE, Role.STANDBY, Role.VOTER, Role.SPARE)):
                with contextlib.suppress(errors.Refused):
                    await dqlite_nodes.assign(connection, member.dqlite_id, role, deadline_seconds=1)
                    changes += 1
        except errors.DbAccessorError:
            pass  # Its leader has changed; the next one is found above.
        finally:
            connection.close()
        await asyncio.sleep(0.01)
    return changes


@pytest.mark.long
@pytest.mark.timeout(180)
def test_roles_converge_despite_changes_by_a_client(cluster: Cluster):
    cluster.form(1)
    cluster.configure(range(5))
    cluster.start(1, 2, 3, 4)

    changes = asyncio.run(change_roles_as_fast_as_it_goes(cluster, 5, 8))

    assert changes > 10
    cluster.wait(lambda: cluster.role_counts(0) == (3, 2, 0), "3 voters and 2 stand-bys", 120)


async def write_rows(cluster: Cluster, n: int, count: int) -> None:
    """Write this many rows, one log entry each, over one connection to the leader `n`."""
    connection = await cluster.connector(n).to_leader(deadline=asyncio.get_running_loop().time() + 10)
    with contextlib.closing(connection):
        await connection.open_database("missed")
        await connection.execute("CREATE TABLE row (k INTEGER PRIMARY KEY, v TEXT NOT NULL, n INTEGER)")
        for _ in range(count):
            await connection.execute(
                "INSERT INTO row VALUES (1, ?, 1) ON CONFLICT (k) DO UPDATE SET n = n + 1", ("x" * 64,)
            )


@pytest.mark.long
@pytest.mark.timeout(240)
def test_lagging_voter_and_other_follower_elect_a_leader(cluster: Cluster):
    cluster.form(3)
    leader = cluster.leader(0)
    assert leader is not None
    back, third = (leader + 1) % 3, (leader + 2) % 3
    cluster.freeze(back)
    asyncio.run(write_rows(cluster, leader, 5000))

    cluster.kill(leader)
    cluster.signal(back, signal.SIGCONT)

    insert(cluster, [third, back], [1])
    assert cluster.leader(third) in (back, third)


async def has_role(connector: OutsideConnector, of: Member, role: Role, by: str) -> bool:
    """Return whether a member has this role in the log of node `by`, or False if that node does not respond in time."""
    try:
        connection = await connector.to_member(by, deadline=asyncio.get_running_loop().time() + 5)
        with contextlib.closing(connection):
            return any(m.dqlite_id == of.dqlite_id and m.role is role for m in await connection.cluster())
    except (errors.DbAccessorError, OSError):
        return False


async def make_a_voter_that_does_not_hear_of_it(cluster: Cluster) -> int:
    """Return which one of two it is. It is frozen, and the leader has lost its majority."""
    connector = cluster.connector(0, 1)
    for _ in range(200):
        leader = await connector.to_leader(deadline=asyncio.get_running_loop().time() + 10)
        with contextlib.closing(leader):
            other = next(m for m in await leader.cluster() if m.name != leader.name)
            number = int(controller_of(other.name))
            # Raft refuses this while an earlier change is not committed, or if the member is a stand-by already.
            with contextlib.suppress(errors.NotReady, errors.Refused):
                await dqlite_nodes.assign(leader, other.dqlite_id, Role.STANDBY)
            await asyncio.sleep(0.1)
            if not all([await has_role(connector, other, Role.STANDBY, by=by) for by in (leader.name, other.name)]):
                continue
            cluster.freeze(number)
            with pytest.raises(errors.DbAccessorError):
                await dqlite_nodes.assign(leader, other.dqlite_id, Role.VOTER, deadline_seconds=2)
        if await has_role(connector, other, Role.VOTER, by=leader.name):
            return number
        # Something was written in between, which it would have to catch up with first.
        cluster.signal(number, signal.SIGCONT)
    raise AssertionError("the promotion never missed the member")


def test_voter_unaware_of_its_promotion_does_not_block_the_cluster(cluster: Cluster):
    """The unaware voter grants no vote, and a majority of two needs both."""
    # The role manager acts only after a join, so that it does not undo the demotion.
    manager = "dbaccessor.dqlite.roles.manager"
    cluster.constants = {f"{manager}._CHECK_SECONDS": 1e6, f"{manager}._BRISK_SECONDS": 30}
    cluster.form(2)
    cluster.settled(2, steady_seconds=0.6)
    unaware = asyncio.run(make_a_voter_that_does_not_hear_of_it(cluster))

    cluster.kill(unaware)
    cluster.start(unaware)

    cluster.wait(lambda: cluster.serving(0, 1) and cluster.epoch(0) == 2, "the other one goes on alone, and is joined")
    cluster.settled(2, steady_seconds=0.6)
