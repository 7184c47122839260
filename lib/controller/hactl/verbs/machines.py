"""`hactl machines`, `add-machine`, `retry-provisioning`, `enrol-machine`, `remove-machine` and `controller-config`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

import typer

from controller import local_machine
from controller.domain.machines.lifecycle import ListedMachine, Machine
from controller.domain.models.model import CONTROLLER, new_uuid
from controller.domain.providers import local
from controller.domain.providers.interface import Instance
from controller.hactl import output
from controller.hactl.output import Format, FormatOption, columns
from controller.unit import control_client
from controller.unit.failure import Failure

_Settings = dict[str, dict[str, str]]
ModelOption = Annotated[str, typer.Option("--model", "-m", help="The model's name or UUID.")]
_UNKNOWN = "these instances belong to no machine and are kept until you delete them from the provider:"
_AGENT_REASONS = {
    "lost": "no controller reports its agent: check the machine and its agentd log",
    "not-seen": "its agent has not connected yet; if this persists, check the machine's agentd log",
}


def machines(
    context: typer.Context,
    model: ModelOption = CONTROLLER,
    all: Annotated[bool, typer.Option("--all", help="Also show stopped machines.")] = False,
    format: FormatOption = Format.TEXT,
) -> None:
    """List the machines in a model.

    Shows what each machine is waiting for and whether its agent is connected. Instances that belong to no machine are
    listed below the table.
    """
    response = control_client.ask(context.obj, "POST", "/machines", {"model": model}, control_client.DATABASE_SECONDS)
    all_machines = control_client.decoded(response, dict[str, tuple[ListedMachine, ...]])["machines"]
    visible = tuple(machine for machine in all_machines if all or machine.state != "stopped")
    head = ("MACHINE", "STATE", "INSTANCE", "ADDRESS", "AGENT", "CONTROLLER", "REASON")
    unknown = _unknown_instances(context.obj, model)
    lines = [*columns(head, map(_row, visible))]
    if unknown:
        lines += ["", _UNKNOWN, *(f"  {instance.id}" for instance in unknown)]
    output.print_result(format, {"model": model, "machines": visible, "unknown-instances": unknown}, lines)


def _unknown_instances(state_dir: Path, model: str) -> tuple[Instance, ...] | None:
    """Return the instances without a machine, or None on failure. The table matters most when the provider is down."""
    try:
        body = {"model": model}
        response = control_client.ask(state_dir, "POST", "/machines/unknown", body, control_client.DATABASE_SECONDS)
        return control_client.decoded(response, dict[str, tuple[Instance, ...]])["instances"]
    except Failure as error:
        output.warn(f"cannot list the instances that belong to no machine: {error}")
        return None


def add_machine(
    context: typer.Context,
    num_machines: Annotated[
        int, typer.Option("-n", "--num-machines", min=1, max=100, help="The number of machines to add.")
    ] = 1,
    model: ModelOption = CONTROLLER,
    manual: Annotated[
        bool, typer.Option("--manual", help="Add a machine that you provide yourself, without using a provider.")
    ] = False,
    format: FormatOption = Format.TEXT,
) -> None:
    """Add machines to a model.

    Returns immediately. Use `hactl machines` to follow the progress.

    \b
    Examples:
      hactl add-machine
      hactl add-machine -n 3 --model staging
    """
    # Choose the uuids here, so that a retry after a lost response adds the same machines instead of new ones.
    body = {"uuids": [new_uuid() for _ in range(num_machines)], "model": model, "manual": manual}
    added = _post(context.obj, "/machines/add", body)
    _print(model, added, format, "added")
    if manual and format is Format.TEXT:
        option = "" if model == CONTROLLER else f" --model {model}"
        for machine in added:
            output.print_lines(f"  here:     (umask 077; hactl enrol-machine {machine.number}{option} > agent.conf)")
            output.print_lines(f"  there:    copy it to {local_machine.STATE_DIR} (mode 0600) and run agentd")


def enrol_machine(
    context: typer.Context,
    number: Annotated[int, typer.Argument(help="The machine's number.", metavar="MACHINE")],
    model: ModelOption = CONTROLLER,
) -> None:
    """Print a new agent.conf for a machine.

    Use this for a machine that you provide yourself, or one that was rolled back to a snapshot. Copy the file to
    /var/lib/ha-agent on the machine. From then on, its agent can log in only with this file.

    \b
    Examples:
      (umask 077; hactl enrol-machine 3 > agent.conf)
    """
    response = control_client.post(context.obj, "/machines/enrol", {"number": number, "model": model}, dict[str, str])
    output.print_data(response["agent-conf"].removesuffix("\n").split("\n"))


def remove_machine(
    context: typer.Context,
    numbers: Annotated[list[int], typer.Argument(help="The numbers of the machines to remove.", metavar="MACHINE")],
    model: ModelOption = CONTROLLER,
    format: FormatOption = Format.TEXT,
) -> None:
    """Permanently remove machines from a model.

    Returns immediately, and is safe to repeat.
    """
    _print(model, _post(context.obj, "/machines/remove", {"numbers": numbers, "model": model}), format, "removed")


def retry_provisioning(
    context: typer.Context,
    numbers: Annotated[list[int], typer.Argument(help="The numbers of the machines to retry.", metavar="MACHINE")],
    model: ModelOption = CONTROLLER,
    format: FormatOption = Format.TEXT,
) -> None:
    """Retry starting machines in the `error` state.

    Returns immediately. Use `hactl machines` to follow the progress.

    \b
    Examples:
      hactl retry-provisioning 3
      hactl retry-provisioning --model staging 1 2
    """
    _print(model, _post(context.obj, "/machines/retry", {"numbers": numbers, "model": model}), format, "retried")


def controller_config(
    context: typer.Context,
    setting: Annotated[
        str,
        typer.Argument(metavar="KEY[=VALUE]", help="The setting to show, or to change with =VALUE. KEY= unsets it."),
    ] = "",
    format: FormatOption = Format.TEXT,
) -> None:
    """Show or change the controller settings.

    \b
    Examples:
      hactl controller-config
      hactl controller-config local-provider=https://10.77.0.1:17999
      hactl controller-config "local-provider-ca=$(cat ca.pem)"
    """
    key, separator, value = setting.partition("=")
    if separator:
        settings = control_client.post(context.obj, "/controller-config", {"key": key, "value": value}, _Settings)[
            "settings"
        ]
        if key == "local-provider" and value and (warning := local.warning_for(value)):
            output.warn(warning)
    else:
        settings = control_client.get(context.obj, "/controller-config", _Settings)["settings"]
        if key and key not in settings:
            raise Failure(f"there is no setting {key}; valid settings: {', '.join(settings)}")
        settings = {k: v for k, v in settings.items() if key in ("", k)}
    if key and not separator and format is Format.TEXT:
        output.print_data(settings[key].removesuffix("\n").split("\n"))
    else:
        lines = () if separator else columns(("KEY", "VALUE"), settings.items())
        output.print_result(format, {"settings": settings}, lines)


def _post(state_dir: Path, target: str, document: dict[str, Any]) -> tuple[Machine, ...]:
    return control_client.post(state_dir, target, document, dict[str, tuple[Machine, ...]])["machines"]


def _print(model: str, machines: tuple[Machine, ...], format: Format, action: str) -> None:
    lines = (f"machine {m.number} {action}: {m.state}{f', {_reason(m)}' if _reason(m) else ''}" for m in machines)
    output.print_result(format, {"model": model, "machines": machines}, lines)


def _row(machine: ListedMachine) -> tuple[str, ...]:
    reason = _reason(machine) or _AGENT_REASONS.get(machine.agent, "")
    agent = machine.agent, machine.agent_controller
    return str(machine.number), machine.state, machine.instance, machine.address, *agent, reason


def _reason(machine: Machine) -> str:
    if machine.retry_seconds is None:
        return machine.reason
    times = "once" if machine.attempts == 1 else f"{machine.attempts} times"
    return f"{machine.reason} (tried {times}, retrying every {machine.retry_seconds} s or less)"
