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
    statuses = ask(context.obj, "/jobs/pause", name=name, model=model)
    print_jobs(_wait_while_in_state(context.obj, statuses, "stopping", name, model), format)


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
    old_holders = {job.model: job.holder for job in ask(context.obj, "/jobs", name=name, model=model)}
    statuses = ask(context.obj, "/jobs/move", id=secrets.token_hex(8), name=name, model=model, to=to)
    statuses = _wait_while_in_state(context.obj, statuses, "moving", name, model)
    print_jobs(statuses, format)
    settled = [job for job in statuses if job.state != "moving"]
    if any(job.holder != to if to else job.holder == old_holders.get(job.model) for job in settled):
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
    document = {"name": name, "changes": _parse_settings(settings or (), file or ())}
    response = control_client.post(context.obj, "/jobs/config", document, dict[str, list[SettingStatus]])
    rows = [
        (s.key, "(secret)" if s.is_secret and s.source else s.value or "", s.source or "not set")
        for s in response["settings"]
    ]
    output.print_result(
        format, response, columns(("KEY", "VALUE", "FROM"), rows) if rows else [f"{name} has no settings"]
    )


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
    parsed_slot = parse_slot(slot).astimezone(datetime.UTC) if slot is not None and has_slot else None
    interrupts.describe(lambda: "the job was stopped")
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s")
    del sys.argv[1:]  # Match a run on a controller, because a job may parse its arguments.
    try:
        values = {
            key: text for key, text in _parse_settings(settings or (), file or ()).items() if text
        }  # KEY= unsets a key.
        harness = Harness(_load_job(target), values, database)
    except ValueError as error:
        raise Failure(str(error)) from error
    with harness:
        try:
            harness.run(slot=parsed_slot, has_slot=has_slot)
        except SystemExit as error:
            if error.code not in (None, 0):
                raise Failure(f"the job called sys.exit({error.code!r})") from error
        except Exception as error:
            traceback.print_exception(error)
            raise typer.Exit(REFUSED) from error


def parse_slot(text: str) -> datetime.datetime:
    """Parse a slot typed by the operator. It must have a UTC offset, because a job's time zone may not be UTC."""
    try:
        slot = datetime.datetime.fromisoformat(text.strip())
    except ValueError:
        raise Failure(f"invalid slot {text!r}: expected a time such as 2026-05-04T03:30:00Z", USAGE) from None
    if slot.tzinfo is None:
        raise Failure(f"slot {text!r} has no time zone: use {slot.isoformat()}Z for UTC, or add an offset", USAGE)
    return slot


def _load_job(target: str) -> Job:
    from controller.jobs import Job

    location, _, function = target.partition(":")
    path = Path(location).absolute()
    if location.endswith(".py") and not path.is_file():
        raise Failure(f"file not found: {location}")
    directory, name = (path.parent, path.stem) if location.endswith(".py") else (Path.cwd(), location)
    while location.endswith(".py") and (directory / "__init__.py").exists() and directory.name:
        directory, name = directory.parent, f"{directory.name}.{name}".removesuffix(".__init__")
    sys.path.insert(0, str(directory))
    try:
        module = importlib.import_module(name)
    except Exception as error:
        traceback.print_exception(error)
        raise Failure(f"{location} cannot be imported: {error}") from error
    jobs_by_name = {name: value for name, value in vars(module).items() if isinstance(value, Job)}
    if not jobs_by_name:
        raise Failure(f"{getattr(module, '__file__', location)} does not define a job: decorate a function with @job")
    if function not in jobs_by_name and (function or len(jobs_by_name) > 1):
        raise Failure(f"specify one of these jobs: {', '.join(f'{location}:{name}' for name in jobs_by_name)}", USAGE)
    return jobs_by_name[function] if function else next(iter(jobs_by_name.values()))


def _parse_settings(settings: Sequence[str], files: Sequence[str]) -> dict[str, str]:
    if any("=" not in pair for pair in (*settings, *files)):
        raise Failure("specify each setting as KEY=VALUE or --file KEY=FILE", USAGE)  # Don't quote a possible secret.
    values = dict(pair.split("=", 1) for pair in settings)
    for key, path in (pair.split("=", 1) for pair in files):
        try:
            text = reader.decode(sys.stdin.buffer.read(), "the input") if path == "-" else reader.read(Path(path))
        except OSError as error:
            raise Failure(f"cannot read the file for {key}: {error.strerror}") from error
        if not text.strip():
            raise Failure(f"the file for {key} is empty; to unset the key, use {key}=")
        values[key] = setting_text.normalized(text)
    return values


def ask(state_dir: Path, target: str, **document: object) -> list[JobStatus]:
    """Send a job request to controllerd, and return the statuses in its response."""
    if target == "/jobs":
        response = control_client.ask(state_dir, "POST", target, document, control_client.DATABASE_SECONDS)
        return control_client.decoded(response, dict[str, list[JobStatus]])["jobs"]
    return control_client.post(state_dir, target, document, dict[str, list[JobStatus]])["jobs"]


def _wait_while_in_state(
    state_dir: Path, statuses: list[JobStatus], state: str, name: str, model: str
) -> list[JobStatus]:
    interrupts.describe(lambda: "the command was stored, and the controllers will still carry it out: see `hactl jobs`")
    started_at = time.monotonic()
    deadline = started_at + _SETTLE_SECONDS
    while any(job.state == state for job in statuses):
        if all(_moves_after_run(job) for job in statuses if job.state == state):
            if time.monotonic() >= started_at + _SETTLE_SECONDS:
                break
            deadline = time.monotonic() + _SETTLE_SECONDS  # The move itself begins only after the run.
        elif time.monotonic() >= deadline:
            raise Failure(f"the command was stored, but job {name} is still {state}: see `hactl jobs`")
        time.sleep(_POLL_SECONDS)
        statuses = ask(state_dir, "/jobs", name=name, model=model)
    return statuses


def _moves_after_run(job: JobStatus) -> bool:
    return job.state == "moving" and job.schedule != "always" and bool(job.running_since)


def print_jobs(found: list[JobStatus], format: Format) -> None:
    output.print_result(format, {"jobs": found}, _lines(found) if found else ["no jobs are installed"])


def _lines(statuses: list[JobStatus]) -> Iterator[str]:
    head = ("JOB", "MODEL", "SCHEDULE", "STATE", "HOLDER", "LAST SUCCESS", "LAST FAILURE", "NEXT RUN")
    rows = (
        (j.name, j.model, j.schedule, j.state, j.holder, j.last_success, j.last_failure, j.next_run) for j in statuses
    )
    yield from columns(head, ([cell or "-" for cell in row] for row in rows))
    reasons = []
    for job in statuses:
        facts = [job.reason, job.running_since and f"running since {job.running_since}"]
        if any(facts):
            reasons.append(f"{job.name}{job.model and f' of model {job.model}'}: {'; '.join(filter(None, facts))}")
    yield from ["", *reasons] if reasons else []
