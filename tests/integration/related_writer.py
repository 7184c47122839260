"""A related application that writes rows while a test operates on the controllers."""

import contextlib
import json
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import charm_files
from deployment import APP, Deployment, until

from demo import history

NOTEBOOK = "notebook/0"
_CHARM = "/var/lib/juju/agents/unit-notebook-0/charm"


def relate(deployment: Deployment, charm: Path, folder: Path) -> None:
    """Deploy the application with the library of this controller charm, and relate it to the three units."""
    juju = deployment.juju
    juju.deploy(charm_files.notebook(charm, folder))
    juju.integrate("notebook", f"{APP}:controller")
    until("the application has its database", lambda: juju.status().apps["notebook"].is_active)
    deployment.settle(3)
    deployment.on(NOTEBOOK, "mkdir", "/srv/demo")
    deployment.copy(Path(history.__file__), NOTEBOOK, "/srv/demo")
    deployment.copy(charm_files.ROOT / "tests/support/fault_run/application.py", NOTEBOOK, "/srv")


def program(role: str) -> list[str]:
    return ["env", f"PYTHONPATH={_CHARM}/lib", f"{_CHARM}/venv/bin/python", "/srv/application.py", role]


@contextlib.contextmanager
def writing(deployment: Deployment, folder: Path) -> Iterator[None]:
    """Run the application during the block. It must get no error, and lose no row."""
    deployment.on(NOTEBOOK, *program("create"))
    files = {role: folder / f"{role}.jsonl" for role in ("writer", "visitor")}
    with contextlib.ExitStack() as stack:
        for role, file in files.items():
            command = deployment.machines.command(NOTEBOOK, program(role))
            stack.enter_context(
                subprocess.Popen(command, stdin=subprocess.PIPE, stdout=stack.enter_context(file.open("wb")))
            )
        until("the first writes", lambda: all(file.stat().st_size for file in files.values()))
        yield
        finished_at = time.monotonic()
        until("the last writes", lambda: all(read_attempts(file)[-1].sent > finished_at for file in files.values()))
    attempts = [attempt for file in files.values() for attempt in read_attempts(file)]
    outage_ms = history.gap_ms(read_attempts(files["writer"]), history.Outage(0, finished_at))
    print(f"{len(attempts)} writes; the longest outage was {outage_ms} ms")
    assert [attempt.reason for attempt in attempts if attempt.reason] == []
    rows = dict(json.loads(deployment.on(NOTEBOOK, *program("rows")))["counts"])
    assert history.judge(attempts, rows).wrong == {}


def read_attempts(file: Path) -> list[history.Attempt]:
    return history.attempts(history.parse(file.read_bytes()))
