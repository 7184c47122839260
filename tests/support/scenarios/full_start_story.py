"""Starts on a full disk. Needs a mount namespace: `unshare --mount python full_start_story.py FOLDER COUNT`."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from pathlib import Path

ROOT = Path(__file__).parents[3]
sys.path[:0] = [str(ROOT / "lib"), str(ROOT / "tests" / "support")]

from clusters.loopback import Cluster  # noqa: E402
from clusters.rows import read, write  # noqa: E402

# The number of start attempts while the disk is full, and the pause between them.
TRIES = 5
PAUSE_SECONDS = 0.25


def fill(filler: Path) -> None:
    free = os.statvfs(filler.parent)
    with filler.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, free.f_bavail * free.f_frsize)


def dqlite_id(directory: Path) -> int:
    return int(json.loads((directory / "identity.json").read_text())["dqlite-id"])


def descriptors(pid: int) -> int:
    return len(os.listdir(f"/proc/{pid}/fd"))


def main(folder: Path, count: int) -> None:
    with Cluster(folder, 88) as cluster:
        small, everybody = cluster.state_dir(0), range(count)
        small.mkdir(parents=True)
        cluster.constants["dbaccessor.member.worker._RETRY_SECONDS"] = PAUSE_SECONDS
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=100m", "tmpfs", str(small)], check=True)
        cluster.form(count)
        write(cluster, *everybody, value=1)
        before = dqlite_id(small)
        cluster.kill(0)
        fill(small / "filler")
        if count > 1:
            cluster.wait(lambda: cluster.leader(1) in everybody[1:], "the others have a leader")
            write(cluster, *everybody[1:], value=2)

        cluster.start(0)

        def says_why() -> bool:
            waits = cluster.status(0).get("waits", [])
            return any(w["for"] == "disk" and "is full" in w["reason"] for w in waits)

        cluster.wait(says_why, "it says why it does not start")
        opened = descriptors(cluster.pid(0))
        time.sleep(TRIES * PAUSE_SECONDS)
        assert says_why(), cluster.status(0)
        # Allow a few descriptors for transient connections. A leak would add four per attempt.
        assert descriptors(cluster.pid(0)) < opened + TRIES * 3

        (small / "filler").unlink()
        cluster.wait(lambda: cluster.serving(0), "it serves by itself once there is room")
        assert dqlite_id(small) == before
        assert not (small / "aside").exists()
        assert read(cluster, *everybody) == [1, 2][: min(2, count)]
        print("told")


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]))
