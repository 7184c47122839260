"""Power cuts that lose unsynced data: `python -m fault_run.power_loss FOLDER SEED ROUNDS`, in a new mount namespace.

SIGKILL leaves the page cache intact, so it proves nothing about fsync. Here each controller has its own file system,
which a cut shuts down immediately. Anything that was not synced is gone when it is mounted again.
"""

from __future__ import annotations

import fcntl
import os
import random
import struct
import subprocess
import sys
import time
from pathlib import Path

from clusters.loopback import Cluster
from dbaccessor.modes import Mode
from fault_run import client, verdict
from fault_run.clients import OPS, Clients

_SHUTDOWN = 0x8004587D  # EXT4_IOC_SHUTDOWN
_WITHOUT_FLUSH = struct.pack("I", 2)  # Do not even flush the journal.
_SIZE = 256 << 20
_COUNT = 3


def run(*line: str | Path) -> None:
    subprocess.run([str(word) for word in line], check=True, stdout=subprocess.DEVNULL)


def sync(file: Path) -> None:
    """Make this file and its name durable, and nothing else."""
    for path in (file, file.parent):
        opened = os.open(path, os.O_RDONLY)
        try:
            os.fsync(opened)
        finally:
            os.close(opened)


class Disks:
    """One file-backed ext4 file system per controller, mounted at its state directory."""

    def __init__(self, folder: Path, count: int = _COUNT, size: int = _SIZE) -> None:
        self._folder = folder
        for n in range(count):
            with self._image(n).open("wb") as image:
                image.truncate(size)
            run("mkfs.ext4", "-q", "-F", self._image(n))
            (folder / str(n)).mkdir()
            self.mount(n)

    def mount(self, n: int) -> None:
        run("mount", "-o", "loop", self._image(n), self._folder / str(n))

    def unmount(self, n: int) -> None:
        run("umount", self._folder / str(n))

    def cut(self, n: int) -> None:
        """From now on nothing reaches this disk."""
        folder = os.open(self._folder / str(n), os.O_RDONLY)
        try:
            fcntl.ioctl(folder, _SHUTDOWN, _WITHOUT_FLUSH)
        finally:
            os.close(folder)

    def _image(self, n: int) -> Path:
        return self._folder / f"{n}.ext4"


def main() -> None:
    folder, seed, rounds = Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])
    rng = random.Random(seed)
    disks = Disks(folder)
    everybody = range(_COUNT)
    with Cluster(folder, block=69, mode=Mode.CHARM) as cluster, Clients(folder / "history", seed) as clients:
        cluster.form(_COUNT)
        for n in everybody:
            sync(cluster.state_dir(n) / "controller.conf")  # The charm syncs this file, but here the test wrote it.
        addresses = {str(n): cluster.address(n) for n in everybody}
        clients.start(addresses)
        clients.until_asking()
        for _ in range(rounds):
            time.sleep(rng.uniform(0.5, 2.0))
            for n in everybody:
                disks.cut(n)
            cluster.kill(*everybody)
            for n in everybody:
                disks.unmount(n)
                disks.mount(n)
            cluster.start(*everybody)
            cluster.wait(
                lambda: cluster.serving(*everybody) and cluster.role_counts(0) == (3, 0, 0), "three voters again", 60
            )
        clients.finish()
        clients.read_everything(addresses)
        result = verdict.judge(clients.events(), client.ACCOUNTS * client.BALANCE)
    for n in everybody:
        disks.unmount(n)
    print(result)
    empty = [op for op in sorted(OPS) if result.acknowledged(op) <= 1]
    raise SystemExit(f"nothing is proved about {empty}" if empty else bool(result.problems))


if __name__ == "__main__":
    main()
