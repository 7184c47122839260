"""Units are removed by force while their machines keep running, and so never learn that they have departed."""

from __future__ import annotations

from pathlib import Path

import pytest

from clusters.loopback import Cluster
from clusters.rows import read, write
from dbaccessor.problems import status_line

OLD = (0, 1, 2)


def blocked_lines(cluster: Cluster, *numbers: int) -> list[str]:
    """Return the blocked lines among these controllers' unit and application statuses."""
    lines = (line for n in numbers for line in (cluster.status(n).get("headline") or {}).values())
    return [line["text"] for line in lines if line["level"] == "blocked"]


@pytest.mark.parametrize("has_joined", [pytest.param(True, marks=pytest.mark.long), False])
def test_stopping_the_machine_that_the_status_names_moves_the_votes_to_the_new_units(tmp_path: Path, has_joined: bool):
    with Cluster(tmp_path, block=94, tls=True) as cluster:
        cluster.form(3)
        write(cluster, *OLD, value=1)
        cluster.configure(range(5))
        if has_joined:
            cluster.start(3, 4)
            cluster.wait(lambda: cluster.role_counts(3) == (3, 2, 0), "two stand-bys")
        else:
            for n in (3, 4):  # They learn the old addresses, but can only join after the removal.
                cluster.configure(range(5), told=[n], **{"dqlite-port": 17667})
                cluster.start(n)
                cluster.wait(lambda n=n: (cluster.state_dir(n) / "members.json").exists(), "it knows the addresses")
        assert cluster.authority is not None
        cluster.authority.rotate(retire=True)
        for n in (3, 4):
            cluster.certify(n)
        cluster.configure([3, 4], departed=list(map(str, OLD)))

        cluster.wait(
            lambda: len(blocked_lines(cluster, 3, 4)) == 4, "the new units and the application are blocked", 30
        )
        (line,) = set(blocked_lines(cluster, 3, 4))
        (named,) = (n for n in OLD if cluster.address(n) in line)
        assert len(line.encode()) <= status_line.MAX_BYTES
        assert cluster.status(3)["cluster"]["health"] == "degraded"
        cluster.kill(named)

        cluster.wait(lambda: cluster.roles(3) == {3: "voter", 4: "voter"}, "only the new units are members")
        cluster.wait(lambda: not blocked_lines(cluster, 3, 4), "nothing is blocked")
        assert (cluster.epoch(3), read(cluster, 3, 4)) == (1, [1])
