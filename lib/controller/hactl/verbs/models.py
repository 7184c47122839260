"""`hactl models`, `add-model` and `destroy-model`: show, create and destroy models."""

from __future__ import annotations

import contextlib
import dataclasses
import time
from pathlib import Path
from typing import Annotated

import typer

from controller.domain.models.model import DEAD, Model, new_uuid, no_such
from controller.hactl import output
from controller.hactl.output import Format, FormatOption, columns
from controller.unit import control_client
from controller.unit.failure import Failure
from dbaccessor.cli import interrupts

_POLL_SECONDS = 0.2


def models(context: typer.Context, format: FormatOption = Format.TEXT) -> None:
    """List the models."""
    all_models = _fetch_models(context.obj)
    rows = ((m.name, m.life, m.created, m.uuid) for m in all_models)
    output.print_result(format, {"models": all_models}, columns(("MODEL", "LIFE", "CREATED", "UUID"), rows))


def add_model(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="The model's name: up to 63 characters from a-z, 0-9 and '-'.")],
    format: FormatOption = Format.TEXT,
) -> None:
    """Create a model with its own empty database.

    \b
    Examples:
      hactl add-model staging
      hactl add-model staging --format json
    """
    # Choose the uuid here, so that a retry after a lost response adds the same model instead of a new one.
    body = {"name": name, "uuid": new_uuid()}
    model = control_client.post(context.obj, "/models/add", body, Model)
    output.print_result(format, model, [f"model {model.name} added ({model.uuid})"])


def destroy_model(
    context: typer.Context,
    model: Annotated[str, typer.Argument(help="The model's name or UUID.")],
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    wait: Annotated[bool, typer.Option(help="Wait until the model has been destroyed.")] = True,
    timeout: Annotated[float, typer.Option(help="The maximum time to wait, in seconds.", min=1.0)] = 120.0,
    format: FormatOption = Format.TEXT,
) -> None:
    """Destroy a model and everything in it.

    This cannot be undone. The command is safe to repeat.

    \b
    Examples:
      hactl destroy-model staging
      hactl destroy-model --yes --no-wait staging
    """
    if not yes and not output.confirm(f"Destroy model {model} and everything in it?"):
        raise Failure("nothing was changed")
    dying = _request_destruction(context.obj, model)
    if not wait:
        output.print_result(format, dying, [f"model {dying.name} is being destroyed"])
        return
    interrupts.describe(lambda: f"model {dying.name} is still being destroyed")
    deadline = time.monotonic() + timeout
    while any(m.uuid == dying.uuid for m in _fetch_models(context.obj)):
        if time.monotonic() >= deadline:
            raise Failure(
                f"model {dying.name} has not been destroyed yet; run `hactl engine` on each controller to see why"
            )
        time.sleep(_POLL_SECONDS)
    output.print_result(format, _as_dead(dying), [f"model {dying.name} has been destroyed"])


def _request_destruction(state_dir: Path, name_or_uuid: str) -> Model:
    """Start destroying a model, and return it.

    The request names the model by uuid. Otherwise a retry could destroy a new model that has taken the same name.
    """
    model = next((m for m in _fetch_models(state_dir) if name_or_uuid in (m.name, m.uuid)), None)
    if model is None:
        raise Failure(no_such(name_or_uuid))
    try:
        return control_client.post(state_dir, "/models/destroy", {"model": model.uuid}, Model)
    except control_client.AfterDoubt:
        with contextlib.suppress(Failure):
            if all(other.uuid != model.uuid for other in _fetch_models(state_dir)):
                return _as_dead(model)  # The first request deleted the model, and only the retry was refused.
        raise


def _as_dead(model: Model) -> Model:
    return dataclasses.replace(model, life=DEAD)


def _fetch_models(state_dir: Path) -> tuple[Model, ...]:
    return control_client.get(state_dir, "/models", dict[str, tuple[Model, ...]])["models"]
