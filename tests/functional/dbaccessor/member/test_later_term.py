"""A voter with the newest log asks for votes in an old term. It has to learn the later term to win."""

from __future__ import annotations

from pathlib import Path

from clusters.loopback import Cluster
from clusters.offline import insert, rows
from dbaccessor.dqlite.raft import file_format


def put_into_term(directory: Path, term: int) -> None:
    """Give a stopped node the term that it would have after this many failed elections."""
    version, _ = max(filter(None, file_format.metadata(directory).values()))
    for later in (version + 1, version + 2):
        content = file_format.METADATA.pack(file_format.FORMAT, later, term, 0)
        (directory / f"metadata{2 - later % 2}").write_bytes(content)


def test_voter_with_newest_log_wins_despite_its_older_term(cluster: Cluster):
    cluster.form(3)
    cluster.settled(3)
    behind, ahead = (n for n in range(3) if n != cluster.leader(0))
    cluster.snapshot(behind)
    insert(cluster, range(3), range(10))
    cluster.kill(0, 1, 2)
    cluster.set_back(behind)  # Not by keeping it down: then the leader could take its vote away.
    put_into_term(cluster.state_dir(behind) / "dqlite", 1000)

    # The second one finds the first one running, and so keeps its term.
    cluster.start(behind)
    cluster.wait(lambda: "cluster" in cluster.status(behind) and cluster.roles(behind), "its node runs")
    cluster.start(ahead)

    cluster.wait(lambda: cluster.serving(behind, ahead), "one of them leads", 30)
    assert rows(cluster, (behind, ahead)) == list(range(10))
