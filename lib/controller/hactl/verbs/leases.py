"""`hactl leases`: show which controller holds each lease."""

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

_CONTROLLER_SET = "(controllers)"


def leases(context: typer.Context, format: FormatOption = Format.TEXT) -> None:
    """List leases and the controllers that hold them.

    Also shows when each lease was claimed and how many renewals were late. The output is this controller's latest view,
    which is at most a few seconds old. Exits with status 4 if this controller cannot currently read the leases.
    """
    body = control_client.ask(context.obj, "GET", "/leases")
    snapshot = control_client.decoded(body, Leases)
    if format is Format.JSON:
        output.print_json(msgspec.Raw(body))
    else:
        cluster = control_client.parse_status(control_client.ask(context.obj, "GET", "/status")).cluster
        output.print_lines(*lines(snapshot, _fetch_model_names(context.obj), "" if cluster is None else cluster.uuid))
    raise typer.Exit(NO_QUORUM if snapshot.problem else HEALTHY)


def _fetch_model_names(state_dir: Path) -> dict[str, str]:
    """Return the models' names by uuid. Without a leader the result is empty, so hactl shows the uuids."""
    try:
        response = control_client.decoded(control_client.ask(state_dir, "GET", "/models"), dict[str, tuple[Model, ...]])
    except Failure:
        return {}
    return {model.uuid: model.name for model in response["models"]}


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
    """Yield the output of `hactl leases`. Free leases of deleted models are omitted, as they will soon be pruned."""
    names = {**models, cluster_uuid: _CONTROLLER_SET}
    # `models` is empty only if the models cannot be read. Then no model counts as deleted.
    visible = [lease for lease in found.leases if lease.holder or lease.model in names or not models]
    rows = (
        (
            names.get(lease.name, lease.name) + _model_suffix(lease, models),
            lease.namespace,
            lease.holder or "free",
            lease.token,
            datetime.datetime.fromtimestamp(lease.since, datetime.UTC).strftime("%Y-%m-%d %H:%M:%S"),
            str(lease.late_renewals),
        )
        for lease in sorted(visible, key=lambda lease: (lease.namespace, names.get(lease.name, lease.name)))
    )
    yield from columns(("FOR", "NAMESPACE", "HOLDER", "TOKEN", "SINCE", "LATE RENEWALS"), rows)
    if found.problem:
        yield ""
        yield f"showing the last known state: {found.problem}"


def _model_suffix(lease: Lease, models: Mapping[str, str]) -> str:
    return f" of {models[lease.model]}" if lease.namespace == "job" and lease.model in models else ""
