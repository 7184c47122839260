"""controllerd with built-in clients: `-m fault_run.loaded_controllerd FOLDER SEED ARGUMENTS…`.

The clients use the worker's own database handles, like a controller's workers, so they are paused, resumed and killed
along with their node. Any outcome that a killed client did not record counts as indefinite. Each start writes a
separate file. The clients stop once FOLDER/enough exists, and each process creates an `ended-PID` file after its
clients' last operation.

With an odd seed, every transaction of more than two pages is replicated in parts.
"""

from __future__ import annotations

import asyncio
import os
import sys
from pathlib import Path

from controller import daemon
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.member.worker import Worker
from fault_run.client import KINDS

_INSIDE = ("append", "register", "late", "bank")


async def ask(worker: Worker, folder: Path, name: str, seed: int) -> None:
    stop = asyncio.Event()
    async with asyncio.TaskGroup() as group:
        for kind in _INSIDE:
            group.create_task(KINDS[kind](f"{name}-{kind}", seed, worker.databases.unlisted, stop).run())
        while not (folder / "enough").exists():
            await asyncio.sleep(0.1)
        stop.set()
    (folder / f"ended-{os.getpid()}").touch()


def main() -> int:
    folder, seed = Path(sys.argv[1]), int(sys.argv[2])
    name = f"inside-{Path(sys.argv[sys.argv.index('--state-dir') + 1]).name}-{os.getpid()}"
    if seed % 2:
        size_limits.SPLIT_BYTES = 2 * size_limits.PAGE_BYTES
    real_run = Worker.run

    async def run(self: Worker) -> None:
        """Run the unmodified worker, with clients alongside it for as long as it runs."""
        async with asyncio.TaskGroup() as group:
            clients = group.create_task(ask(self, folder, name, seed))
            try:
                await real_run(self)
            finally:
                clients.cancel()

    Worker.run = run  # type: ignore[method-assign]
    out = os.open(folder / f"{name}.jsonl", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    os.dup2(out, 1)  # The clients write their history to stdout. controllerd itself only uses stderr.
    return daemon.main(sys.argv[3:])


if __name__ == "__main__":
    raise SystemExit(main())
