"""`hactl jobs` and the commands that pause, resume, move, configure and try a job."""

from __future__ import annotations

import datetime
import importlib
import logging
import secrets
import sys
import time
import traceback
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from controller.hactl import output
from controller.hactl.output import Format, FormatOption, columns
from controller.jobs import setting_text
from controller.scheduler.listing import JobStatus, SettingStatus
from controller.unit import control_client
from controller.unit.failure import REFUSED, USAGE, Failure
from dbaccessor.cli import interrupts
from dbaccessor.support.text import reader

if TYPE_CHECKING:
    from controller.jobs import Job

# If the holder has died, a stop or a move waits for its lease to expire.
_SETTLE_SECONDS = 30.0
_POLL_SECONDS = 0.2

JobArgument = Annotated[str, typer.Argument(help="The job's name, as shown by `hactl jobs`.", metavar="JOB")]
ModelOption = Annotated[
    str, typer.Option("--model", "-m", help="For a per-model job, select only this model. Default: all models.")
]
_Settings = Annotated[
    list[str] | None, typer.Argument(metavar="KEY=VALUE", help="The settings to apply.", show_default=False)
]
_Files = Annotated[
    list[str] | None,
    typer.Option("--file", metavar="KEY=FILE", help="Read a setting's value from a file. Use - for stdin."),
]


def jobs(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="Show only this job.", metavar="JOB")] = "",
    format: FormatOption = Format.TEXT,
) -> None:
    """List jobs and their status.

    Shows each job's holder, last success, last failure and next run. Times are in UTC.
    """
    print_jobs(ask(context.obj, "/jobs", name=name), format)


def pause_job(
    context: typer.Context, name: JobArgument, model: ModelOption = "", format: FormatOption = Format.TEXT
) -> None:
    """Stop a job until it is resumed.

    Interrupts any run in progress, and returns once the job's process has exited.
    """
    found = ask(context.obj, "/jobs/pause", name=name, model=model)
    print_jobs(_await_end(context.obj, found, "stopping", name, model), format)


def resume_job(
    context: typer.Context, name: JobArgument, model: ModelOption = "", format: FormatOption = Format.TEXT
) -> None:
    """Resume a paused job.

    Slots that were due during the pause are skipped.
    """
    print_jobs(ask(context.obj, "/jobs/resume", name=name, model=model), format)


def move_job(
    context: typer.Context,
    name: JobArgument,
    model: ModelOption = "",
    to: Annotated[str, typer.Option(help="The id of the target controller. Default: the next one that responds.")] = "",
    format: FormatOption = Format.TEXT,
) -> None:
    """Move a job to another controller.

    A scheduled run that is in progress finishes first. If that takes more than 30 seconds, the command returns before
    the job has moved. The job stays on the new controller until it fails or that controller stops.
    """
    before = {job.model: job.holder for job in ask(context.obj, "/jobs", name=name, model=model)}
    found = ask(context.obj, "/jobs/move", id=secrets.token_hex(8), name=name, model=model, to=to)
    found = _await_end(context.obj, found, "moving", name, model)
    print_jobs(found, format)
    settled = [job for job in found if job.state != "moving"]
    if any(job.holder != to if to else job.holder == before.get(job.model) for job in settled):
        raise Failure(f"job {name} did not stay on the target controller: check that controller's log and try again")


def job_config(
    context: typer.Context,
    name: JobArgument,
    settings: _Settings = None,
    file: _Files = None,
    format: FormatOption = Format.TEXT,
) -> None:
    """Show or change a job's settings.

    Changes take effect on the next run. A job without a schedule is restarted. KEY= unsets a setting. Use --file for
    secrets, because other users can see command-line arguments.

    \b
    Examples:
      hactl job-config census
      hactl job-config census limit=20 --file token=token.txt
    """
    document = {"name": name, "changes": _values(settings or (), file or ())}
    found = control_client.post(context.obj, "/jobs/config", document, dict[str, list[SettingStatus]])
    rows = [
        (s.key, "(secret)" if s.is_secret and s.source else s.value or "", s.source or "not set")
        for s in found["settings"]
    ]
    output.print_result(format, found, columns(("KEY", "VALUE", "FROM"), rows) if rows else [f"{name} has no settings"])


def try_job(
    target: Annotated[
        str, typer.Argument(help="The job to run: FILE.py, FILE.py:FUNCTION or MODULE:FUNCTION.", metavar="JOB")
    ],
    settings: _Settings = None,
    file: _Files = None,
    database: Annotated[Path | None, typer.Option(help="Keep the job's database in this SQLite file.")] = None,
    slot: Annotated[
        str | None,
        typer.Option(
            help="The run's slot, or `none` for a run without one, like a plain `run-job`. Default: the next slot.",
            metavar="TIME",
        ),
    ] = None,
) -> None:
    """Run a job once locally, without a controller.

    The job runs in this process, as the current user, with an empty database. Secrets are not redacted from its output.

    No limits are enforced. On a unit, a run is limited by its `timeout` and `memory_mib`, and to 512 MiB of files.

    \b
    Examples:
      hactl try-job census.py limit=20 --database census.db
    """
    from controller.jobs.testing import Harness

    has_slot = slot is None or slot.lower() != "none"
    given = parse_slot(slot).astimezone(datetime.UTC) if slot is not None and has_slot else None
    interrupts.describe(lambda: "the job was stopped")
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s")
    del sys.argv[1:]  # As on a controller. A job may parse them.
    try:
        values = {key: text for key, text in _values(settings or (), file or ()).items() if text}  # KEY= unsets a key.
        harness = Harness(_load(target), values, database)
    except ValueError as error:
        raise Failure(str(error)) from error
    with harness:
        try:
            harness.run(slot=given, has_slot=has_slot)
        except SystemExit as error:
            if error.code not in (None, 0):
                raise Failure(f"the job called sys.exit({error.code!r})") from error
        except Exception as error:
            traceback.print_exception(error)
            raise typer.Exit(REFUSED) from error


def parse_slot(text: str) -> datetime.datetime:
    """Return the time that the operator has typed. It needs an offset, because a job's time zone may not be UTC."""
    try:
        slot = datetime.datetime.fromisoformat(text.strip())
    except ValueError:
        raise Failure(f"invalid slot {text!r}: expected a time such as 2026-05-04T03:30:00Z", USAGE) from None
    if slot.tzinfo is None:
        raise Failure(f"slot {text!r} has no time zone: use {slot.isoformat()}Z for UTC, or add an offset", USAGE)
    return slot


def _load(target: str) -> Job:
    from controller.jobs import Job

    place, _, function = target.partition(":")
    path = Path(place).absolute()
    if place.endswith(".py") and not path.is_file():
        raise Failure(f"file not found: {place}")
    folder, name = (path.parent, path.stem) if place.endswith(".py") else (Path.cwd(), place)
    while place.endswith(".py") and (folder / "__init__.py").exists() and folder.name:
        folder, name = folder.parent, f"{folder.name}.{name}".removesuffix(".__init__")
    sys.path.insert(0, str(folder))
    try:
        module = importlib.import_module(name)
    except Exception as error:
        traceback.print_exception(error)
        raise Failure(f"{place} cannot be imported: {error}") from error
    found = {name: value for name, value in vars(module).items() if isinstance(value, Job)}
    if not found:
        raise Failure(f"{getattr(module, '__file__', place)} does not define a job: decorate a function with @job")
    if function not in found and (function or len(found) > 1):
        raise Failure(f"specify one of these jobs: {', '.join(f'{place}:{name}' for name in found)}", USAGE)
    return found[function] if function else next(iter(found.values()))


def _values(settings: Sequence[str], files: Sequence[str]) -> dict[str, str]:
    if any("=" not in each for each in (*settings, *files)):
        raise Failure("specify each setting as KEY=VALUE or --file KEY=FILE", USAGE)  # It may be a secret.
    values = dict(each.split("=", 1) for each in settings)
    for key, path in (each.split("=", 1) for each in files):
        try:
            text = reader.decode(sys.stdin.buffer.read(), "the input") if path == "-" else reader.read(Path(path))
        except OSError as error:
            raise Failure(f"cannot read the file for {key}: {error.strerror}") from error
        if not text.strip():
            raise Failure(f"the file for {key} is empty; to unset the key, use {key}=")
        values[key] = setting_text.normalized(text)
    return values


def ask(state_dir: Path, target: str, **document: object) -> list[JobStatus]:
    if target == "/jobs":
        answer = control_client.ask(state_dir, "POST", target, document, control_client.DATABASE_SECONDS)
        return control_client.decoded(answer, dict[str, list[JobStatus]])["jobs"]
    return control_client.post(state_dir, target, document, dict[str, list[JobStatus]])["jobs"]


def _await_end(state_dir: Path, found: list[JobStatus], state: str, name: str, model: str) -> list[JobStatus]:
    interrupts.describe(lambda: "the command was stored, and the controllers will still carry it out: see `hactl jobs`")
    began = time.monotonic()
    end = began + _SETTLE_SECONDS
    while any(job.state == state for job in found):
        if all(_moves_after_run(job) for job in found if job.state == state):
            if time.monotonic() >= began + _SETTLE_SECONDS:
                break
            end = time.monotonic() + _SETTLE_SECONDS  # The move itself begins only after the run.
        elif time.monotonic() >= end:
            raise Failure(f"the command was stored, but job {name} is still {state}: see `hactl jobs`")
        time.sleep(_POLL_SECONDS)
        found = ask(state_dir, "/jobs", name=name, model=model)
    return found


def _moves_after_run(job: JobStatus) -> bool:
    return job.state == "moving" and job.schedule != "always" and bool(job.running_since)


def print_jobs(found: list[JobStatus], format: Format) -> None:
    output.print_result(format, {"jobs": found}, _lines(found) if found else ["no jobs are installed"])


def _lines(found: list[JobStatus]) -> Iterator[str]:
    head = ("JOB", "MODEL", "SCHEDULE", "STATE", "HOLDER", "LAST SUCCESS", "LAST FAILURE", "NEXT RUN")
    rows = ((j.name, j.model, j.schedule, j.state, j.holder, j.last_success, j.last_failure, j.next_run) for j in found)
    yield from columns(head, ([cell or "-" for cell in row] for row in rows))
    reasons = []
    for job in found:
        facts = [job.reason, job.running_since and f"running since {job.running_since}"]
        if any(facts):
            reasons.append(f"{job.name}{job.model and f' of model {job.model}'}: {'; '.join(filter(None, facts))}")
    yield from ["", *reasons] if reasons else []
