"""`hactl workers`, `install-workers` and `remove-workers`: manage the operator's packages on all controllers."""

from __future__ import annotations

import secrets
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any

import typer

from controller.hactl import output
from controller.hactl.output import Format, FormatOption, columns
from controller.plugins.rollout import Rollout, Wheel
from controller.scheduler.listing import Changed
from controller.unit import control_client
from controller.unit.failure import Failure
from dbaccessor.cli import interrupts
from dbaccessor.support import natural_order

# controllerd checks the imports and stores the wheels before it responds.
_RESPONSE_SECONDS = 160.0
_POLL_SECONDS = 0.5

_Wait = Annotated[bool, typer.Option(help="Wait until all controllers have restarted.")]
_Timeout = Annotated[float, typer.Option(help="The maximum time to wait, in seconds.", min=1.0)]


def workers(context: typer.Context, format: FormatOption = Format.TEXT) -> None:
    """List the installed worker packages.

    Also shows the progress of an installation or removal. Use `hactl jobs` to list jobs and `hactl engine` to list
    manifolds.
    """
    _print(context.obj, control_client.get(context.obj, "/workers", Rollout), format)


def install_workers(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="A wheel, or a tar or zip archive of wheels, up to 32 MiB.")],
    wait: _Wait = True,
    timeout: _Timeout = 600.0,
    format: FormatOption = Format.TEXT,
) -> None:
    """Install worker packages on all controllers.

    A package replaces any installed package of the same name. Installing jobs does not restart the controllers.
    Installing manifolds restarts them one at a time. If a manifold fails on the first controller, that controller rolls
    back and the others never load the new packages.

    \b
    Examples:
      hactl install-workers census-1-py3-none-any.whl
    """
    _change(context.obj, "/workers/install", {"file": str(file.absolute())}, timeout if wait else None, format)


def remove_workers(
    context: typer.Context,
    names: Annotated[
        list[str], typer.Argument(help="The packages to remove, as listed by `hactl workers`.", metavar="NAME")
    ],
    wait: _Wait = True,
    timeout: _Timeout = 600.0,
    format: FormatOption = Format.TEXT,
) -> None:
    """Remove worker packages from all controllers.

    The workers stop within seconds, and their tables are kept. Removing manifolds restarts the controllers one at a
    time.
    """
    _change(context.obj, "/workers/remove", {"names": names}, timeout if wait else None, format)


def _change(state_dir: Path, target: str, body: dict[str, Any], wait_seconds: float | None, format: Format) -> None:
    release_id = secrets.token_hex(8)
    changed = control_client.post(state_dir, target, {"id": release_id, **body}, Changed, _RESPONSE_SECONDS)
    interrupts.describe(lambda: "the change was stored, and the controllers will still apply it: see `hactl workers`")
    rollout: Rollout = changed
    if wait_seconds is not None and changed.restarts:
        rollout = _await_rollout(state_dir, rollout, release_id, wait_seconds)
    _print(state_dir, rollout, format)


def _print(state_dir: Path, rollout: Rollout, format: Format) -> None:
    try:
        job_packages = control_client.get(state_dir, "/jobs/packages", dict[str, list[Wheel]])["packages"]
    except Failure as error:  # This controller is restarting.
        job_packages = []
        output.warn(f"cannot list the packages that contain jobs: {error}")
    installed = sorted([*rollout.installed.wheels, *job_packages], key=lambda wheel: wheel.name)
    document = _document(rollout, installed)
    lines = list(_lines(rollout, installed))
    if isinstance(rollout, Changed) and rollout.next_runs:
        document["next-runs"] = rollout.next_runs
        rows = [(name, ", ".join(times) or "none (job is paused)") for name, times in rollout.next_runs.items()]
        lines += ["", *columns(("JOB", "NEXT RUNS"), rows)]
    output.print_result(format, document, lines)


def _await_rollout(state_dir: Path, rollout: Rollout, release_id: str, seconds: float) -> Rollout:
    started_at = time.monotonic()
    printed_lines = set[str]()
    while True:
        if rollout.rejection is not None and rollout.rejection.release.id == release_id:
            raise Failure(f"{rollout.rejection}; all controllers keep {rollout.installed}")
        if rollout.target.id != release_id:
            raise Failure("this change was superseded by another command: see `hactl workers`")
        pending = {i: state for i, state in _states(rollout).items() if state != "up to date"}
        if not pending:
            return rollout
        summary = "; ".join(f"controller {i}: {state}" for i, state in pending.items())
        if all(rollout.controllers[i].has_failed for i in pending):
            raise Failure(f"{rollout.installed} is installed, but {summary}")
        if time.monotonic() - started_at >= seconds:
            raise Failure(f"the change was stored but has not completed after {seconds:g} s: {summary}")
        for line in (f"controller {i}: {state}" for i, state in pending.items() if state != "waits for its turn"):
            if line not in printed_lines:
                printed_lines.add(line)
                output.warn(line)
        time.sleep(_POLL_SECONDS)
        try:
            rollout = control_client.get(state_dir, "/workers", Rollout)
        except Failure:
            continue  # This controller also restarts during the rollout.


def _states(rollout: Rollout) -> dict[str, str]:
    states = {}
    for controller_id in natural_order.sort(rollout.controllers):
        progress = rollout.controllers[controller_id]
        if controller_id == rollout.turn:
            states[controller_id] = f"trying {rollout.candidate}" if rollout.attempt else "restarting"
        elif rollout.candidate is None and controller_id not in rollout.behind:
            states[controller_id] = "up to date"
        elif progress.note is not None:
            states[controller_id] = f"{'failed' if progress.has_failed else 'waits'}: {progress.note}"
        else:
            states[controller_id] = "waits for its turn"
    return states


def _document(rollout: Rollout, installed: list[Wheel]) -> dict[str, Any]:
    return {
        "installed": installed,
        "candidate": None if rollout.candidate is None else rollout.candidate.wheels,
        "rejected": None if rollout.rejection is None else str(rollout.rejection),
        "controllers": _states(rollout),
    }


def _lines(rollout: Rollout, installed: list[Wheel]) -> Iterator[str]:
    rows = [(w.name, w.version, str(w.size), w.sha256[:16]) for w in installed]
    yield from columns(("PACKAGE", "VERSION", "BYTES", "SHA256"), rows) if rows else ["no packages are installed"]
    if rollout.candidate is not None:
        yield f"changing to: {rollout.candidate}"
    if rollout.rejection is not None:
        yield f"the last change failed: {rollout.rejection}"
    yield ""
    yield from columns(("CONTROLLER", "STATE"), _states(rollout).items())
