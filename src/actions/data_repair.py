"""Runs `hactl restore` and `hactl recover` for the charm's actions, and turns their answers into results."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import controller_conf
import hactl_process
import paths
from controller.unit import hold
from controller.unit.failure import Failure


def is_confirmed(unit: str, apply: str) -> bool:
    """Return True if `apply` names this unit, and False if it is empty. Raises Failure if it names anything else.

    Juju can run one action on several units at once. Without this check, each unit would begin its own cluster.
    """
    if apply not in ("", unit):
        raise Failure(f"this action is running on {unit}: to apply it on this unit only, pass apply={unit}")
    return bool(apply)


def restore(unit: str, file: str, *, new_cluster: bool, apply: bool, log: Callable[[str], None]) -> dict[str, str]:
    """Replace the cluster's data with that of a backup, or say what would be done. `log` gets hactl's remarks."""
    if not Path(file).is_file():
        raise Failure(f"{unit} has no file {file}: copy it to the unit with `juju scp`")
    words = ["restore", "--put-aside", "--force", *(["--new-cluster"] if new_cluster else [])]
    if apply:
        answer = hactl_process.run(words, [file], log)
        count = len(answer["rows"])
        done = f"{file} was restored: {count} databases, {sum(answer['rows'].values())} rows"
        return {"done": done, **_removed(answer), **_after(unit)}
    plan = hactl_process.run([*words, "--dry-run"], [file], log)
    saved = plan["archive"]
    workers = ", ".join(plan.get("workers", ()))
    careful = f"every unit will run the packages in the backup, and any manifolds in them will run as root: {workers}"
    return {
        **({"careful": careful} if workers else {}),
        "would-do": f"replace the data of all units with {len(saved['databases'])} databases from {file}",
        "lost": plan["lost"],
        **_removed(plan),
        "next": _again(unit, "restore-backup", {"new-cluster": new_cluster, "file": file}),
    }


def recover(
    unit: str, directories: Sequence[str], *, salvage: bool, force: bool, apply: bool, log: Callable[[str], None]
) -> dict[str, str]:
    """Make the newest of these directories the cluster's data, or say what would be done. Default: the unit's own."""
    switches = [f"--{name}" for name, wanted in (("salvage", salvage), ("force", force), ("apply", apply)) if wanted]
    found = directories or [str(paths.STATE_DIR)]
    answer = hactl_process.run(["recover", "--into", str(paths.STATE_DIR), *switches], found, log)
    (chosen,) = (d for d in answer["directories"] if d["chosen"])
    source = f"{chosen['directory']}, whose log ends at index {chosen['index']}"
    on_disk = controller_conf.read(paths.STATE_DIR)
    units = on_disk.units if on_disk is not None else {}

    def name(member: Mapping[str, str]) -> str:
        return units.get(member["controller-id"], f"controller {member['controller-id']}")

    losses = [f"{x['directory']}: {x['what']}" for x in answer["losses"]]
    losses += [f"{name(x)}: {x['what']}" for x in answer["member-losses"]]
    results = {
        "done" if apply else "would-do": f"continue with the data in {source}",
        "lost": "; ".join(losses) or "nothing, as far as this unit can tell",
        "not-compared": ", ".join(dict.fromkeys(map(name, answer["not-given"]))),
        "careful": hactl_process.with_parameters("; ".join(answer["warnings"])),
    }
    given = {"salvage": salvage, "force": force, "from": " ".join(directories)}
    # If the action would be refused without force, name no next command: the last warning says what to do instead.
    steps = _after(unit) if apply else {} if answer["needs-force"] else {"next": _again(unit, "recover-cluster", given)}
    return {key: text for key, text in (results | steps).items() if text}


def _removed(answer: Mapping[str, str]) -> dict[str, str]:
    return {"removed": warning} if (warning := answer.get("removal-warning")) else {}


def _after(unit: str) -> dict[str, str]:
    held = hold.is_held(paths.STATE_DIR)
    return {
        "old-data": str(paths.STATE_DIR / "aside"),
        "next": f"juju run {unit} start-service" if held else "juju status: the other units will rejoin automatically",
    }


def _again(unit: str, action: str, given: Mapping[str, object]) -> str:
    """Return the `juju run` command that really performs the action after this dry run.

    Paths, which can be long, come last, because Juju wraps its output at the first space after 80 columns.
    """
    words = [f"{key}={'true' if value is True else value}" for key, value in given.items() if value]
    return shlex.join(["juju", "run", unit, action, f"apply={unit}", *words])
