"""Runs hactl for actions and for the backup timer. It runs as a subprocess, so that hooks never load Dqlite."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

import paths
from controller.unit.failure import Failure

_OPTION = re.compile(r"--(force|salvage|new-cluster|partial)\b")


def with_parameters(text: str) -> str:
    """Return hactl's message with the action's parameters in place of options: `--force` becomes `force=true`."""
    return _OPTION.sub(r"\1=true", text).replace("with --use", "with force=true, as the only directory in `from`")


def run(
    words: Sequence[str], files: Sequence[str], log: Callable[[str], None], *, check: bool = True
) -> dict[str, Any]:
    """Run hactl and return its JSON output. Raises Failure. The entries of `files` are never parsed as options.

    Without `check`, the output is returned even if it describes a refusal.
    """
    command = [str(paths.HACTL), *words, "--format", "json", "--", *files]
    process = subprocess.run(command, capture_output=True, text=True, check=False)
    messages = [line.removeprefix("hactl: ") for line in process.stderr.splitlines() if line.strip()]
    try:
        document = msgspec.json.decode(process.stdout, type=dict[str, Any]) if process.stdout else {}
    except msgspec.DecodeError as error:
        raise Failure(f"cannot parse hactl's output: {error}") from error
    if process.returncode and (check or not document):
        reason = document.get("refusal") or " ".join(messages) or f"hactl exited with status {process.returncode}"
        raise Failure(with_parameters(reason))
    for message in messages:
        log(message)
    return document
