"""Builds wheels that contain jobs, and a directory that a job's unprivileged process can access."""

from __future__ import annotations

import contextlib
import re
import tarfile
import tempfile
import textwrap
from collections.abc import Iterator
from pathlib import Path

from samples import wheel_files

HEAD = "import asyncio, os, signal, subprocess, sys, threading, time\nfrom controller.jobs import job\n"


def source(text: str) -> str:
    return HEAD + textwrap.dedent(text)


def wheel(folder: Path, name: str, version: str, text: str, files: dict[str, str] | None = None) -> Path:
    """Return a wheel with one module. Each function decorated with `@job` gets an entry point with its name."""
    jobs = re.findall(r"^@job.*\n(?:async )?def (\w+)", program := source(text), re.MULTILINE)
    points = "[ha_controller.jobs]\n" + "".join(f"{job} = {name}:{job}\n" for job in jobs)
    own = {f"{name}.py": program, f"{name}-{version}.dist-info/entry_points.txt": points}
    return wheel_files.wheel(folder, name, version, {**own, **(files or {})})


def archive(*wheels: Path) -> Path:
    path = wheels[0].with_suffix(".tar")
    with tarfile.open(path, "w") as packed:
        for each in wheels:
            packed.add(each, each.name)
    return path


@contextlib.contextmanager
def open_folder() -> Iterator[Path]:
    """Yield a world-writable directory. Only root can enter pytest's own temporary directory."""
    with tempfile.TemporaryDirectory(prefix="jobs-") as folder:
        Path(folder).chmod(0o777)
        yield Path(folder)


def is_alive(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in "ZX"
    except (FileNotFoundError, ProcessLookupError):
        return False
