"""When a member keeps a replica, and whether a program should wait for one."""

import asyncio
import platform
import threading
from types import SimpleNamespace

import pytest

from dbaccessor.client.local_reads import shared_state
from dbaccessor.dqlite.protocol.wire import Member, Role
from dbaccessor.epoch import Epoch
from dbaccessor.member.replica.applier import Applier
from dbaccessor.member.replica.replica import Replica
from dbaccessor.network.raft_terms import Terms
from dbaccessor.standalone.process import replica_lifecycle
from dbaccessor.standalone.process.replica_lifecycle import AccessorWithReplica, find_obstacle
from dbaccessor.state import store
from dbaccessor.state.identity import Identity
from samples import raft_logs


@pytest.mark.parametrize(("standbys", "lasting"), [(0, False), (2, False), (3, True)])
def test_a_program_waits_for_a_spare_that_will_become_a_stand_by(monkeypatch, standbys, lasting):
    monkeypatch.setattr(platform, "machine", lambda: "x86_64")
    roles = [Role.SPARE, *[Role.VOTER] * 3, *[Role.STANDBY] * standbys]
    members = [Member(n, f"controller-{n}-{n}", role) for n, role in enumerate(roles, 1)]

    obstacle = find_obstacle(True, members, local_id=1)

    assert "spare" in obstacle.reason
    assert obstacle.lasting is lasting
    assert find_obstacle(True, members, local_id=2) is None


def test_replica_is_built_after_a_promotion_while_the_applier_was_slow_to_stop(tmp_path, monkeypatch):
    (tmp_path / store.DATA).mkdir()
    (tmp_path / store.DATA / "open-1").write_bytes(raft_logs.FORMAT + raft_logs.change("a", "b", "c", "spare"))
    terms = Terms(1)
    terms.begin(1)
    terms.indexes.committed = 1, 2
    identity = Identity(cluster_uuid="u", controller_id="0", dqlite_id=1, epoch=Epoch(1, "a"))
    # A node that has just started does not know its role yet.
    worker = SimpleNamespace(identity=identity, members=(), running_node=lambda: (identity, terms))
    accessor = AccessorWithReplica(tmp_path, is_wanted=True, on_worker=lambda _: None)
    accessor._worker = worker
    timed_out_twice = threading.Event()
    slow_appliers = []
    load_snapshot = Replica.load_snapshot
    stop = Applier.stop

    def take_role(own_role):
        roles = [own_role, Role.VOTER, Role.VOTER]
        worker.members = [Member(n, f"controller-{n}-{n}", role) for n, role in enumerate(roles, 1)]

    def load_large_snapshot(replica):
        if not slow_appliers:
            take_role(Role.SPARE)
            timed_out_twice.wait(30)
        load_snapshot(replica)

    def stop_and_promote(applier, timeout_seconds):
        has_stopped = stop(applier, timeout_seconds)
        if not has_stopped:
            take_role(Role.VOTER)
            slow_appliers.append(applier)
        if len(slow_appliers) == 2:
            timed_out_twice.set()
        return has_stopped

    async def wait_for_replica():
        async with asyncio.timeout(30), asyncio.TaskGroup() as group:
            task = group.create_task(accessor.keep_replica())
            while not (tmp_path / shared_state.FOLDER / shared_state.SOCKET).exists():
                await asyncio.sleep(0.01)
            monkeypatch.undo()  # The last applier needs enough time to stop.
            task.cancel()

    monkeypatch.setattr(platform, "machine", lambda: "x86_64")
    monkeypatch.setattr(replica_lifecycle, "_POLL_SECONDS", 0.01)
    monkeypatch.setattr(replica_lifecycle, "_STOP_SECONDS", 0.01)
    monkeypatch.setattr(Replica, "load_snapshot", load_large_snapshot)
    monkeypatch.setattr(Applier, "stop", stop_and_promote)

    asyncio.run(wait_for_replica())

    assert timed_out_twice.is_set()
    assert slow_appliers[0] is slow_appliers[1], "a second applier started before the first one had exited"
