"""Writes the demo's and the benchmark's result files. An unwritable path is rejected before the run starts."""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from typing import Any

import typer
from rich.console import Console


def option(name: str, about: str) -> Any:
    """Return a command-line option whose value is an output file. An unwritable file is a usage error."""
    return typer.Option(name, help=about, dir_okay=False, callback=_writable)


def _writable(path: Path | None) -> Path | None:
    if path is not None and (reason := problem(path)):
        raise typer.BadParameter(f"{path}: {reason}")
    return path


def problem(path: Path) -> str:
    """Return why `write` would fail, with the remedy, or "" if it would not. Leave nothing behind."""
    folder = path.resolve().parent
    if not folder.exists():
        return f"its directory does not exist. Create it with: mkdir -p {shlex.quote(str(folder))}"
    if _is_special(path):
        return "" if os.access(path, os.W_OK) else "it is not writable. Choose another file."
    temporary = _temporary_path(path)
    try:
        temporary.touch()
        temporary.unlink()
    except OSError as error:
        return f"cannot write to {folder}: {error.strerror}. Choose a file in another directory."
    return ""


def write(path: Path, content: bytes) -> None:
    """Replace `path` atomically. Symbolic links, pipes and devices are written through rather than replaced."""
    if _is_special(path):
        path.write_bytes(content)
        return
    temporary = _temporary_path(path)
    temporary.write_bytes(content)
    temporary.replace(path.resolve())


def save(console: Console, path: Path, content: bytes) -> bool:
    """Write one result file. On failure, print the error and return False, so that other results are still shown."""
    try:
        write(path, content)
    except OSError as error:
        console.print(f"{path} could not be written: {error.strerror}", markup=False, soft_wrap=True)
        return False
    return True


def _is_special(path: Path) -> bool:
    """Return whether `path` is a pipe or a device, such as /dev/stdout."""
    return path.exists() and not path.is_file()


def _temporary_path(path: Path) -> Path:
    target = path.resolve()
    return target.with_name(f".{target.name}.{os.getpid()}")
