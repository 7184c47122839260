"""hactl's command line: its global options and its table of subcommands."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any

import typer
from typer.core import TyperGroup

import controller
from controller.hactl import output
from controller.hactl.verbs import (
    backup,
    client,
    engine,
    history,
    job_runs,
    jobs,
    leases,
    machines,
    models,
    recover,
    restore,
    spaces,
    sql,
    status,
    timeline,
    users,
    workers,
)
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text import standard_output

STATE_DIR = Path("/var/lib/ha-controller")


class _GroupedCommands(TyperGroup):
    """Lists the subcommands by purpose in `hactl --help`, one per line."""

    def invoke(self, ctx: Any) -> Any:
        """Escape the arguments that a usage error quotes."""
        try:
            return super().invoke(ctx)
        except Exception as error:
            if isinstance(message := getattr(error, "message", None), str):  # Typer does not export UsageError.
                vars(error)["message"] = plain(message, None)
            raise

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Accept a state directory right after the subcommand, as the `dbaccessor` command does."""
        verb, first, second = [*args, "", ""][:3]
        # A lone directory after `backup` or `restore` is a mistaken file argument, not a state directory.
        accepts_state_dir = verb in ("status", "sql", "timeline") or (
            verb in ("backup", "restore") and second[:1] not in ("", "-")
        )
        if accepts_state_dir and os.path.isdir(first):  # noqa: PTH112 -- Path.is_dir raises for a long statement.
            ctx.params["state_dir"], args = Path(first), [verb, *args[2:]]
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        width = max(map(len, self.commands))
        panels: dict[str | None, list[tuple[str, str]]] = {}
        for name, command in self.commands.items():
            summary = command.get_short_help_str(formatter.width - width - 4)  # An indent of two, and a gap of two.
            panels.setdefault(getattr(command, "rich_help_panel", None), []).append((name.ljust(width), summary))
        for title, rows in panels.items():
            with formatter.section(title):
                formatter.write_dl(rows)


app = typer.Typer(
    cls=_GroupedCommands,
    help="Manage an HA Controller cluster. Run hactl as root on a controller machine. On other machines, run "
    "`hactl register` first, and then `hactl status` works there too.",
    no_args_is_help=True,
    pretty_exceptions_enable=False,
    rich_markup_mode=None,  # Rich would draw boxes around help texts, which break commands copied from them.
)


def run() -> None:
    standard_output.set_up()
    os.umask(0o077)  # Recovered and restored data files must be accessible only to their owner.
    # Silence the API client's warnings: they are for programs that embed it, and hactl prints errors itself.
    logging.getLogger("controller.api").setLevel(logging.ERROR)
    app(prog_name="hactl")  # On a unit, this runs as `python -m controller.cli`.


def _print_version(is_requested: bool) -> None:
    if is_requested:
        output.print_lines(f"hactl {controller.__version__}")
        raise typer.Exit


@app.callback()
def options(
    context: typer.Context,
    state_dir: Annotated[
        Path,
        typer.Option(
            help="The state directory, which contains controllerd's sockets.", file_okay=False, readable=False
        ),
    ] = STATE_DIR,
    version: Annotated[
        bool, typer.Option("--version", help="Print the version and exit.", callback=_print_version, is_eager=True)
    ] = False,
) -> None:
    context.obj = state_dir


# The subcommands (verbs), grouped and ordered as in `hactl --help`. Each is named after its function.
VERBS: dict[str, tuple[Callable[..., None], ...]] = {
    "Cluster": (status.status, history.history, status.switchover, engine.engine, leases.leases),
    "Workers": (workers.workers, workers.install_workers, workers.remove_workers),
    "Jobs": (
        jobs.jobs,
        job_runs.job_runs,
        jobs.pause_job,
        jobs.resume_job,
        job_runs.run_job,
        jobs.move_job,
        jobs.job_config,
    ),
    "Data": (sql.sql, timeline.timeline, backup.backup, restore.restore, recover.recover),
    "Models and machines": (
        *(models.models, models.add_model, models.destroy_model),
        *(machines.machines, machines.add_machine, machines.enrol_machine, machines.remove_machine),
        machines.retry_provisioning,
    ),
    "Settings": (machines.controller_config, spaces.spaces, spaces.add_space, spaces.remove_space),
    "Users": (
        *(users.users, users.add_user, users.registration),
        *(users.disable_user, users.enable_user, users.remove_user),
    ),
    "On any machine, without root": (
        *(client.register, client.login, client.logout),
        *(client.controllers, client.switch, client.show_controller),
        jobs.try_job,
    ),
}
for purpose, verbs in VERBS.items():
    for verb in verbs:
        app.command(rich_help_panel=purpose)(output.ends_program(verb, client.EXIT_CODES))
