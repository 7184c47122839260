"""Runs hactl for the charm's actions, and turns the answers of `restore` and `recover` into results.

hactl stops and starts the service, and checks everything. It runs as a process of its own, so no hook loads Dqlite.
"""

from __future__ import annotations

import re
import shlex
import subprocess
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

import paths
from dbaccessor.state import hold

# Finds hactl's options in its messages, to rewrite them as action parameters: `--force` becomes `force=true`.
_OPTION = re.compile(r"--(force|salvage|new-cluster)\b")


class NotDone(Exception):
    """The message is hactl's reason, with the remedy. If anything was changed, the message says so."""


def is_confirmed(unit: str, apply: str) -> bool:
    """Return True if `apply` names this unit, and False if it is empty. Raises NotDone if it names anything else.

    Juju can run one action on several units at once. Without this check, each unit would begin its own cluster.
    """
    if apply not in ("", unit):
        raise NotDone(f"this is {unit}: to do it on this unit, and on no other, say apply={unit}")
    return bool(apply)


def restore(unit: str, file: str, *, new_cluster: bool, apply: bool, say: Callable[[str], None]) -> dict[str, str]:
    """Replace the cluster's data with that of a backup, or say what would be done. `say` gets hactl's remarks."""
    if not Path(file).is_file():
        raise NotDone(f"{unit} has no file {file}: copy it there with `juju scp`")
    words = ["restore", "--put-aside", "--force", *(["--new-cluster"] if new_cluster else [])]
    if apply:
        answer = hactl(words, [file], say)
        count = len(answer["rows"])
        return {"done": f"{file} is restored: {count} databases, {sum(answer['rows'].values())} rows", **_after(unit)}
    plan = hactl([*words, "--dry-run"], [file], say)
    saved, workers = plan["archive"], ", ".join(plan.get("workers", ()))
    return {
        **({"careful": f"every unit will run the backup's workers as root: {workers}"} if workers else {}),
        "would-do": f"replace the data of all units with {len(saved['databases'])} databases from {file}",
        "lost": f"everything that was written after {saved['made']}",
        "next": _again(unit, "restore-backup", {"new-cluster": new_cluster, "file": file}),
    }


def recover(
    unit: str, directories: Sequence[str], *, salvage: bool, force: bool, apply: bool, say: Callable[[str], None]
) -> dict[str, str]:
    """Make the newest of these directories the cluster's data, or say what would be done. Default: the unit's own."""
    switches = [f"--{name}" for name, wanted in (("salvage", salvage), ("force", force), ("apply", apply)) if wanted]
    found = directories or [str(paths.STATE_DIR)]
    answer = hactl(["recover", "--into", str(paths.STATE_DIR), *switches], found, say)
    (chosen,) = (d for d in answer["directories"] if d["chosen"])
    source = f"{chosen['directory']}, whose log ends at index {chosen['index']}"
    lost = "; ".join(f"{x['directory']}: {x['what']}" for x in answer["losses"])
    results = {
        "done" if apply else "would-do": f"go on with the data in {source}",
        "lost": lost or "nothing that can be seen from here",
        "not-compared": ", ".join(f"controller {x['controller-id']}" for x in answer["not-given"]),
        "careful": _in_words_of_the_action("; ".join(answer["warnings"])),
    }
    given = {"salvage": salvage, "force": force, "from": " ".join(directories)}
    # If the action would be refused without force, name no next command: the last warning says what to do instead.
    steps = _after(unit) if apply else {} if answer["needs-force"] else {"next": _again(unit, "recover-cluster", given)}
    return {key: text for key, text in (results | steps).items() if text}


def _after(unit: str) -> dict[str, str]:
    held = hold.is_held(paths.STATE_DIR)
    return {
        "old-data": str(paths.STATE_DIR / "aside"),
        "next": f"juju run {unit} start-service" if held else "juju status: the other units join by themselves",
    }


def _again(unit: str, action: str, given: Mapping[str, object]) -> str:
    """Return the `juju run` command that really performs the action after this dry run.

    Paths, which can be long, come last, because Juju wraps its output at the first space after 80 columns.
    """
    words = [f"{key}={'true' if value is True else value}" for key, value in given.items() if value]
    return shlex.join(["juju", "run", unit, action, f"apply={unit}", *words])


def _in_words_of_the_action(text: str) -> str:
    return _OPTION.sub(r"\1=true", text)


def hactl(words: Sequence[str], files: Sequence[str], say: Callable[[str], None]) -> dict[str, Any]:
    """Run hactl, and return its JSON document. Raises NotDone. A name in `files` is never taken for an option."""
    command = [str(paths.HACTL), *words, "--format", "json", "--", *files]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    remarks = [line.removeprefix("hactl: ") for line in done.stderr.splitlines() if line.strip()]
    try:
        document = msgspec.json.decode(done.stdout, type=dict[str, Any]) if done.stdout else {}
    except msgspec.DecodeError as error:
        raise NotDone(f"hactl's answer cannot be read: {error}") from error
    if done.returncode:
        reason = document.get("refusal") or " ".join(remarks) or f"hactl ended with {done.returncode}"
        raise NotDone(_in_words_of_the_action(reason))
    for remark in remarks:
        say(remark)
    return document
