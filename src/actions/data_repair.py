"""Runs `hactl restore` and `hactl recover` for the charm's actions, and converts their output into action results."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence

import controller_conf
import hactl_process
import paths
from controller.unit import hold
from controller.unit.failure import Failure


def is_confirmed(unit: str, apply: str) -> bool:
    """Return True if `apply` names this unit, and False if it is empty. Raises Failure if it names anything else.

    Juju can run an action on several units concurrently. Without this check, each unit would start its own cluster.
    """
    if apply not in ("", unit):
        raise Failure(f"this action is running on {unit}: to apply it on this unit only, pass apply={unit}")
    return bool(apply)


def restore(
    unit: str, file: str, *, new_cluster: bool, partial: bool, apply: bool, log: Callable[[str], None]
) -> dict[str, str]:
    """Replace the cluster's data with a backup, or do a dry run if `apply` is false. `log` gets hactl's messages."""
    switches = {"new-cluster": new_cluster, "partial": partial}
    arguments = ["restore", "--put-aside", "--force", *(f"--{flag}" for flag, enabled in switches.items() if enabled)]
    resume = f"juju run {unit} resume-copy"
    paused = {"paused": f"no job, manifold or provisioner runs until you run: {resume}"} if new_cluster else {}
    if apply:
        report = hactl_process.run(arguments, [file], log)
        count = len(report["rows"])
        summary = f"{file} was restored: {count} databases, {sum(report['rows'].values())} rows"
        return {"done": summary, **_restore_notes(report), **paused, **_next_steps(unit)}
    plan = hactl_process.run([*arguments, "--dry-run"], [file], log)
    archive = plan["archive"]
    workers = ", ".join(plan.get("workers", ()))
    warning = f"every unit will run the packages in the backup, and any manifolds in them will run as root: {workers}"
    return {
        **({"careful": warning} if workers else {}),
        "would-do": f"replace the data of all units with {len(archive['databases'])} databases from {file}",
        "lost": plan["lost"],
        **_restore_notes(plan),
        **paused,
        "next": _format_apply_command(unit, "restore-backup", {**switches, "file": file}),
    }


def recover(
    unit: str, directories: Sequence[str], *, salvage: bool, force: bool, apply: bool, log: Callable[[str], None]
) -> dict[str, str]:
    """Recover the cluster from the directory with the newest data, or do a dry run if `apply` is false.

    `directories` defaults to this unit's state directory.
    """
    switches = [f"--{flag}" for flag, enabled in (("salvage", salvage), ("force", force), ("apply", apply)) if enabled]
    sources = directories or [str(paths.STATE_DIR)]
    if force and len(directories) == 1:
        switches.append(f"--use={directories[0]}")  # Accept it even if a later epoch has superseded it.
    report = hactl_process.run(["recover", "--into", str(paths.STATE_DIR), *switches], sources, log)
    (chosen,) = (d for d in report["directories"] if d["chosen"])
    source = f"{chosen['directory']}, whose log ends at index {chosen['index']}"
    on_disk = controller_conf.read(paths.STATE_DIR)
    units = on_disk.units if on_disk is not None else {}

    def name_of(member: Mapping[str, str]) -> str:
        return units.get(member["controller-id"], f"controller {member['controller-id']}")

    losses = [f"{loss['directory']}: {loss['what']}" for loss in report["losses"]]
    losses += [f"{name_of(loss)}: {loss['what']}" for loss in report["member-losses"]]
    results = {
        "done" if apply else "would-do": f"continue with the data in {source}",
        "lost": "; ".join(losses) or "nothing, as far as this unit can tell",
        "not-compared": ", ".join(dict.fromkeys(map(name_of, report["not-given"]))),
        "logins": report["logins"],
        "careful": hactl_process.with_parameters("; ".join(report["warnings"])),
    }
    params = {"salvage": salvage, "force": force, "from": " ".join(directories)}
    # If the action needs force, don't suggest a next command. The last warning explains what to do instead.
    steps = (
        _next_steps(unit)
        if apply
        else {}
        if report["needs-force"]
        else {"next": _format_apply_command(unit, "recover-cluster", params)}
    )
    return {key: text for key, text in (results | steps).items() if text}


def _restore_notes(report: Mapping[str, str]) -> dict[str, str]:
    notes = {"removed": report.get("removal-warning"), "logins": report.get("logins")}
    return {key: text for key, text in notes.items() if text}


def _next_steps(unit: str) -> dict[str, str]:
    held = hold.is_held(paths.STATE_DIR)
    return {
        "old-data": str(paths.STATE_DIR / "aside"),
        "next": f"juju run {unit} start-service" if held else "juju status: the other units will rejoin automatically",
    }


def _format_apply_command(unit: str, action: str, params: Mapping[str, object]) -> str:
    """Return the `juju run` command that applies this dry run."""
    arguments = [f"{key}={'true' if value is True else value}" for key, value in params.items() if value]
    return shlex.join(["juju", "run", unit, action, f"apply={unit}", *arguments])
