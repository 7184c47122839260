"""A failed or slow disk call never crashes a member or loses a row, and the member recovers automatically.

A preloaded library fails or delays one member's calls. The long test traces each scene of `fault_run.on_faulty_disks`,
and replays it once for each type of call, which takes about half an hour. HA_CONTROLLER_DISK_SEED chooses the call, the
error, and when the member is also stopped.
"""

from __future__ import annotations

import errno
import os
import random
from pathlib import Path

import pytest

from fault_run import on_faulty_disks as scenes
from fault_run.on_faulty_disks import Members
from injection import faulty_disk
from injection.faulty_disk import Fault, Spread

pytestmark = pytest.mark.needs("cc")

SEED = int(os.environ.get("HA_CONTROLLER_DISK_SEED", "1"))
SCENES = [scenes.leading, scenes.following, scenes.voting, scenes.truncating, scenes.installing]
FOREVER_MS = 600_000


@pytest.fixture(scope="module")
def library(tmp_path_factory) -> Path:
    return faulty_disk.compile_library(tmp_path_factory.mktemp("library"))


@pytest.fixture
def members(tmp_path: Path, library: Path):
    with Members(tmp_path, library) as running:
        yield running


def choose(chance: random.Random, pattern: str, count: int, *, is_slow: bool) -> Fault:
    """Return a fault that begins at one of the `count` calls of this sort."""
    skip = chance.randrange(max(1, count * 2 // 3))  # The next run of the scene may make fewer calls.
    if is_slow:
        return Fault(pattern, delay_ms=chance.choice([300, 1200]), skip=skip)
    error = chance.choice([errno.ENOSPC, errno.EIO, errno.EROFS])
    return Fault(pattern, error=error, skip=skip, spread=chance.choice(list(Spread)))


def play(members: Members, scene, fault: Fault, *, stops: bool) -> bool:
    print(scene.__name__, fault, "with a stop" * stops, flush=True)
    return members.play(scene, fault, stops=stops)


@pytest.mark.slow
def test_members_survive_a_sample_of_failed_and_slow_calls(members: Members):
    chance = random.Random(SEED)
    calls = ["allocate", "submit", "complete", "truncate", "sync", "rename"]
    for scene, is_slow, stops in (
        (scenes.leading, False, False),
        (scenes.following, False, True),
        (scenes.leading, True, True),
    ):
        pattern = f"{chance.choice([c for c in calls if not (is_slow and c == 'complete')])} */open-*"

        assert play(members, scene, choose(chance, pattern, 3, is_slow=is_slow), stops=stops)


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("is_slow", [False, True], ids=["failing", "slow"])
@pytest.mark.parametrize("scene", SCENES, ids=lambda scene: scene.__name__)
def test_members_survive_a_fault_in_each_call(members: Members, scene, is_slow: bool):
    chance = random.Random(f"{SEED} {scene.__name__} {is_slow}")
    members.trace(scene)  # The first time, there are no old files to remove.
    calls = members.trace(scene)
    # Only a start builds the replica anew. Otherwise the first two scenes cover the files beside raft's.
    if scene not in (scenes.leading, scenes.following) and (is_slow or scene is not scenes.installing):
        calls = {call: count for call, count in calls.items() if "/dqlite" in call}
    calls = {call: count for call, count in calls.items() if not (is_slow and call.startswith("complete"))}

    hits = [
        play(members, scene, choose(chance, call, count, is_slow=is_slow), stops=(number + SEED) % 2 == 0)
        for number, (call, count) in enumerate(sorted(calls.items()))
    ]

    print(f"{sum(hits)} of {len(hits)} faults have hit")
    assert sum(hits) > len(hits) / 2


@pytest.mark.long
def test_scenes_reach_every_kind_of_call(members: Members):
    calls = {call for scene in SCENES for call in members.trace(scene)}

    assert {call.split()[0] for call in calls} == faulty_disk.KINDS


def test_leader_survives_the_failed_write_of_a_committed_entry(members: Members):
    leader = members.leader()
    members.disks[leader].begin(Fault("submit */open-*", error=errno.ENOSPC, delay_ms=300, spread=Spread.ALL_CALLS))

    assert members.write(0)

    problem = members.wait(lambda: members.disk_problem(leader), "the leader names its disk")
    assert f"the disk that holds {members.directory(leader)} " in problem
    assert problem.endswith("repair the disk, and this member will resume")
    members.disks[leader].repair()
    members.check()


@pytest.mark.long
@pytest.mark.parametrize("count", [1, 3])
def test_members_return_after_all_disks_have_failed(tmp_path: Path, library: Path, count: int):
    with Members(tmp_path, library, count) as members:
        assert members.write()
        for disk in members.disks:
            disk.begin(Fault("submit */open-*", error=errno.EIO, spread=Spread.ALL_CALLS))
        with members.impatient():
            assert not members.write()
        members.wait(lambda: all(map(members.disk_problem, members.numbers)), "all members name their disks")

        for disk in members.disks:
            disk.repair()

        members.wait(lambda: not any(map(members.disk_problem, members.numbers)), "all nodes have restarted", 10)
        members.check()


@pytest.mark.long
def test_single_member_without_room_for_a_segment_still_serves_reads(tmp_path: Path, library: Path):
    with Members(tmp_path, library, 1) as members:
        members.disks[0].begin(Fault("allocate */open-*", error=errno.ENOSPC))
        with members.impatient():
            members.wait(lambda: not members.write(), "a write fails")

        assert members.acknowledged == members.rows()
        assert "restarting" not in members.log(0)
        members.disks[0].repair()
        members.check()


@pytest.mark.long
@pytest.mark.parametrize(
    ("scene", "pattern"),
    [
        (scenes.truncating, "write */tmp-0*"),
        (scenes.truncating, "unlink */dqlite/0*"),
        (scenes.installing, "unlink */dqlite/0*"),
    ],
    ids=["copy of a segment", "removal after that copy", "removal after a snapshot"],
)
def test_member_keeps_its_log_if_a_change_of_several_files_fails(members: Members, scene, pattern: str):
    assert any(members.play(scene, Fault(pattern, error=errno.ENOSPC)) for _ in range(3))


@pytest.mark.long
def test_truncation_waits_for_a_slow_snapshot(members: Members):
    def hold_snapshot(leader: int) -> None:
        members.disks[leader].begin(Fault("rename */tmp-??????", delay_ms=FOREVER_MS))
        members.write_until(lambda: members.disks[leader].hits, "the leader takes a snapshot")

    leader = members.leader()
    scenes.truncating(members, hold_snapshot)
    index = members.last_index(leader)
    members.wait(lambda: members.listing(leader).closed[-1][1] >= index, "the former leader closes its segment")
    members.disks[leader].repair()
    members.check()

    members.stop(leader)

    segments = members.listing(leader).closed
    assert [first for first, _, _ in segments[1:]] == [last + 1 for _, last, _ in segments[:-1]]
