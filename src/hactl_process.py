"""Runs hactl for actions and for the backup timer. It is a process of its own, so that no hook loads Dqlite."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

import paths
from controller.unit.failure import Failure

_OPTION = re.compile(r"--(force|salvage|new-cluster)\b")


def with_parameters(text: str) -> str:
    """Return hactl's message with the action's parameters in place of options: `--force` becomes `force=true`."""
    return _OPTION.sub(r"\1=true", text)


def run(words: Sequence[str], files: Sequence[str], log: Callable[[str], None]) -> dict[str, Any]:
    """Run hactl, and return its JSON document. Raises Failure. A name in `files` is never taken for an option."""
    command = [str(paths.HACTL), *words, "--format", "json", "--", *files]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    remarks = [line.removeprefix("hactl: ") for line in done.stderr.splitlines() if line.strip()]
    try:
        document = msgspec.json.decode(done.stdout, type=dict[str, Any]) if done.stdout else {}
    except msgspec.DecodeError as error:
        raise Failure(f"cannot parse hactl's output: {error}") from error
    if done.returncode:
        reason = document.get("refusal") or " ".join(remarks) or f"hactl exited with status {done.returncode}"
        raise Failure(with_parameters(reason))
    for remark in remarks:
        log(remark)
    return document
