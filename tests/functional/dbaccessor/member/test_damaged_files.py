"""Every kind of damage to every kind of node file. No row that is still on a disk is lost.

The default run tries a few of these combinations, `tox -e long` tries all. HA_CONTROLLER_SEEDS=7 chooses other ones.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import random
import shutil
from collections.abc import Callable, Iterable
from pathlib import Path

import msgspec
import pytest

from clusters.loopback import Cluster
from clusters.offline import hactl, insert, lead, rows
from dbaccessor import errors
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.raft.file_format import META_SUFFIX, Listing
from dbaccessor.state.store import Store
from samples.raft_logs import DAMAGES

Cell = tuple[str, Callable[[Path], None]]
SNAPSHOTS = ("snapshot", "description of a snapshot")
FILES = (
    "open segment",
    "closed segment",
    "dqlite/metadata1",
    "dqlite/metadata2",
    "dqlite/identity",
    "identity.json",
    "members.json",
    "db-state.json",
)
# A node makes its first snapshot after 1024 to 1280 entries.
MANY = 1300


SEED = int(os.environ.get("HA_CONTROLLER_SEEDS", "168").split()[0])
SOME = random.Random(SEED).sample([*itertools.product(FILES, DAMAGES)], 2)


def runs(*some: Cell) -> pytest.MarkDecorator:
    every = tuple(itertools.product((*FILES, *SNAPSHOTS), DAMAGES))
    long = pytest.param(every, MANY, marks=[pytest.mark.long, pytest.mark.timeout(900)], id="all")
    return pytest.mark.parametrize(("cells", "count"), [pytest.param(some, 20, id="some"), long])


def find(state: Path, file: str) -> Path:
    """The newest file of this kind that has content."""
    listing = Listing.of(state / "dqlite")
    if file == "open segment":
        return state / "dqlite" / listing.opened[0][1]
    if file == "closed segment":
        return state / "dqlite" / listing.closed[-1][2]
    if file in SNAPSHOTS:
        return state / "dqlite" / (listing.snapshots[0][3] + (META_SUFFIX if file != "snapshot" else ""))
    return state / file


def prepare(cluster: Cluster, n: int, numbers: Iterable[int], fresh: Iterable[int]) -> None:
    """Kill controller n when it has closed segments, an open one with entries, and all its other files."""
    cluster.kill(n)
    cluster.start(n)
    cluster.wait(lambda: cluster.serving(n) and len(cluster.roles(n)) == len(list(numbers)), "it serves again")
    insert(cluster, numbers, fresh)
    store = Store(cluster.state_dir(n))
    cluster.wait(lambda: store.members().closed == disk_log.closed_until(store.data_dir), "it knows its segments")
    cluster.wait(store.db_state, "it has told its charm of itself")
    cluster.kill(n)


@runs(SOME[0])
def test_damaged_lone_controller_serves_remaining_rows_or_names_the_remedy(tmp_path, cells, count):
    with Cluster(tmp_path) as cluster:
        cluster.form(1)
        insert(cluster, [0], range(count))
        prepare(cluster, 0, [0], range(count, count + 20))
        state, every = cluster.state_dir(0), list(range(count + 20))
        kept = shutil.copytree(state, tmp_path / "kept", ignore=shutil.ignore_patterns("*.socket"))
        for file, damage in cells:
            what = f"{file} {damage.__name__}"
            damage(find(state, file))
            left = disk_log.read(state / "dqlite", Store(state).members().closed)

            cluster.start(0)
            _serve(cluster, what)

            try:
                found = rows(cluster, [0])
            except errors.Refused:  # The lost part created the table.
                found = []
            assert found == every[: len(found)], f"a hole with {what}"
            assert (found == every) is (left.index == disk_log.read(kept / "dqlite").index), what
            cluster.kill(0)
            shutil.rmtree(state)
            shutil.copytree(kept, state)
            store = Store(state)
            identity = store.identity()
            assert identity is not None
            store.save_identity(msgspec.structs.replace(identity, fingerprint=store.fingerprint()))


def _serve(cluster: Cluster, what: str) -> None:
    """Wait until the lone controller serves, if necessary after the command that its status names."""

    def named() -> bool:
        return any("use hactl recover --salvage" in w["remedy"] for w in cluster.status(0).get("waits", []))

    cluster.wait(lambda: cluster.serving(0) or named(), f"it serves or says what to type with {what}")
    if not cluster.serving(0):
        cluster.terminate(0)
        done = hactl("recover", cluster.state_dir(0), "--salvage", "--apply")
        assert done.returncode == 0, f"{what}: {done.stdout} {done.stderr}"
        cluster.start(0)
        cluster.wait(lambda: cluster.serving(0), f"it serves with {what}")


@runs(SOME[1])
def test_damaged_member_of_three_rejoins_with_every_row(tmp_path, cells, count):
    with Cluster(tmp_path) as cluster:
        cluster.form(3)
        insert(cluster, range(3), range(count))
        for number, (file, damage) in enumerate(cells):
            prepare(cluster, 2, range(3), [count + 2 * number])
            insert(cluster, range(2), [count + 2 * number + 1])
            damage(find(cluster.state_dir(2), file))

            cluster.start(2)

            what = f"{file} {damage.__name__}"
            cluster.wait(lambda: cluster.serving(2) and cluster.role_counts(2) == (3, 0, 0), f"it is back with {what}")
            asyncio.run(lead(cluster, 2))
            assert rows(cluster, range(3)) == list(range(count + 2 * number + 2)), what
