"""`hactl engine`: show this controller's workers, and why any of them are not running."""

from __future__ import annotations

import datetime
from collections.abc import Iterator
from typing import Any

import msgspec
import typer

from controller.hactl import output
from controller.hactl.output import Format, FormatOption, columns
from controller.unit import control_client
from controller.unit.failure import DEGRADED, HEALTHY
from dbaccessor.cli import status_view
from dbaccessor.support import decoding

_HEADINGS = ("WORKER", "STATE", "SINCE", "STARTS", "NOTE")


def engine(context: typer.Context, format: FormatOption = Format.TEXT) -> None:
    """Show the state of this controller's workers.

    Includes the reason why a worker is not running. Exits with status 3 if a worker has failed or a plugin is not in
    use, and 5 if controllerd does not respond.
    """
    body = control_client.ask(context.obj, "GET", "/report")
    report = control_client.decoded(body, Report)
    output.print_result(format, msgspec.Raw(body), lines(report, datetime.datetime.now(datetime.UTC)))
    raise typer.Exit(exit_code(report))


class Manifold(msgspec.Struct, frozen=True, rename="kebab"):
    """One worker's entry in the dependency engine report. The form of `report` depends on the kind of worker."""

    state: str
    since: str = ""
    why: str = ""
    code: str = ""
    start_count: int = 0
    report: Any = None

    @property
    def failed(self) -> bool:
        return self.code == "failed"


class Plugin(msgspec.Struct, frozen=True):
    """One plugin's entry in the dependency engine report. If the plugin is not used, `why` has the reason."""

    state: str
    source: str = ""
    why: str = ""


class Report(msgspec.Struct, frozen=True):
    """The response to GET /report. The report of a model's dependency engine also has the model's name and life."""

    state: str
    manifolds: dict[str, Manifold]
    plugins: dict[str, Plugin] = {}
    name: str = ""
    life: str = ""


def models(report: Report) -> dict[str, Report]:
    """Return the reports of the models' dependency engines by uuid, from the model-worker-manager's report."""
    return decoding.convert(_model_manager_section(report, "models"), dict[str, Report])


def plugins(report: Report) -> dict[str, Plugin]:
    """Return the plugins of the controller and of its models, by name."""
    model_plugins = decoding.convert(_model_manager_section(report, "plugins"), dict[str, Plugin])
    return {**report.plugins, **{f"{name} (models)": plugin for name, plugin in model_plugins.items()}}


def _model_manager_section(report: Report, part: str) -> Any:
    manager = report.manifolds.get("model-worker-manager")
    return (manager.report or {}).get(part, {}) if manager is not None else {}


def exit_code(report: Report) -> int:
    """Return 3 if a worker has failed and will start again, or if a plugin is not used; otherwise 0."""
    engines = (report, *models(report).values())
    failed = any(m.failed for engine in engines for m in engine.manifolds.values())
    refused = any(p.state != "in use" for p in plugins(report).values())
    return DEGRADED if failed or refused else HEALTHY


def lines(report: Report, now: datetime.datetime) -> Iterator[str]:
    yield from _format_workers(report, now)
    for uuid, engine in sorted(models(report).items(), key=lambda item: item[1].name):
        yield ""
        yield f"model {engine.name} ({uuid}), {engine.life}"
        yield from _format_workers(engine, now)
    all_plugins = plugins(report)
    if all_plugins:
        yield ""
        rows = ((name, plugin.source, plugin.state, plugin.why) for name, plugin in sorted(all_plugins.items()))
        yield from columns(("PLUGIN", "SOURCE", "STATE", "WHY"), rows)


def _format_workers(report: Report, now: datetime.datetime) -> Iterator[str]:
    rows = (
        (name, m.state, status_view.age(m.since, now), str(m.start_count), m.why or _note(m.report))
        for name, m in sorted(report.manifolds.items())
    )
    return columns(_HEADINGS, rows)


def _note(report: Any) -> str:
    """Return a note from a worker's report: whether its lease is held, which unknown instances it keeps, or ""."""
    match report:
        case {"holds": True, "token": str(token)}:
            return f"yes, token {token}"
        case {"holds": False}:
            return "no"
        case {"spared": dict(spared)}:
            instance_ids = ", ".join(map(str, spared.values()))
            return f"keeping instances that belong to no machine: {instance_ids}"
        case _:
            return ""
