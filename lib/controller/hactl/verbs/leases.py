"""`hactl leases`: which controller is responsible for what."""

from __future__ import annotations

import datetime
from collections.abc import Iterator, Mapping
from pathlib import Path

import msgspec
import typer

from controller.domain.models.model import Model
from controller.hactl import output
from controller.hactl.output import Format, FormatOption, columns
from controller.unit import control_client
from controller.unit.failure import HEALTHY, NO_QUORUM, Failure

_SET = "(controllers)"


def leases(context: typer.Context, format: FormatOption = Format.TEXT) -> None:
    """List leases and the controllers that hold them.

    Also shows when each lease was claimed and how many renewals were late. The output is this controller's latest view,
    which is at most a few seconds old. Exits with status 4 if this controller cannot currently read the leases.
    """
    body = control_client.ask(context.obj, "GET", "/leases")
    found = control_client.decoded(body, Leases)
    if format is Format.JSON:
        output.print_json(msgspec.Raw(body))
    else:
        cluster = control_client.parse_status(control_client.ask(context.obj, "GET", "/status")).cluster
        output.print_lines(*lines(found, _names(context.obj), "" if cluster is None else cluster.uuid))
    raise typer.Exit(NO_QUORUM if found.problem else HEALTHY)


def _names(state_dir: Path) -> dict[str, str]:
    """Return the models' names by uuid. Without a leader the result is empty, so hactl shows the uuids."""
    try:
        found = control_client.decoded(control_client.ask(state_dir, "GET", "/models"), dict[str, tuple[Model, ...]])
    except Failure:
        return {}
    return {model.uuid: model.name for model in found["models"]}


class Lease(msgspec.Struct, frozen=True, rename="kebab"):
    """One lease. `holder` is a controller id, or "" for a free lease. `since` is Unix time by the holder's clock."""

    namespace: str
    model: str
    name: str
    holder: str
    token: str
    since: int
    duration_seconds: float
    late_renewals: int


class Leases(msgspec.Struct, frozen=True, rename="kebab"):
    holder: str
    leases: tuple[Lease, ...]
    seen_seconds_ago: float | None = None
    problem: str = ""


def lines(found: Leases, models: Mapping[str, str], cluster_uuid: str) -> Iterator[str]:
    """Yield what `hactl leases` prints. A free lease of a deleted model is left out: the pruner deletes it soon."""
    names = {**models, cluster_uuid: _SET}
    # `models` is empty only if the models cannot be read. Then no model counts as deleted.
    shown = [lease for lease in found.leases if lease.holder or lease.model in names or not models]
    rows = (
        (
            names.get(lease.name, lease.name) + _of_model(lease, models),
            lease.namespace,
            lease.holder or "free",
            lease.token,
            datetime.datetime.fromtimestamp(lease.since, datetime.UTC).strftime("%Y-%m-%d %H:%M:%S"),
            str(lease.late_renewals),
        )
        for lease in sorted(shown, key=lambda lease: (lease.namespace, names.get(lease.name, lease.name)))
    )
    yield from columns(("FOR", "NAMESPACE", "HOLDER", "TOKEN", "SINCE", "LATE RENEWALS"), rows)
    if found.problem:
        yield ""
        yield f"showing the last known state: {found.problem}"


def _of_model(lease: Lease, models: Mapping[str, str]) -> str:
    return f" of {models[lease.model]}" if lease.namespace == "job" and lease.model in models else ""
