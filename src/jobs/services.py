"""Manages the systemd units that run jobs: a socket, two services for each connection from controllerd, and a slice."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

import controller_conf
import paths
from dbaccessor.support import files

SOCKET = "ha-controller-job.socket"
STARTER = "ha-controller-job@.service"
SERVICE = "ha-controller-job-run@.service"
SLICE = "system-ha_controller_job.slice"


def write(unit: str) -> bool:
    """Write the unit files, and return whether systemd must reload. controllerd need not restart. Raises OSError."""
    values = {
        "unit": unit,
        "python": os.path.realpath(sys.executable),  # Without the charm's packages.
        "handoff": _handoff_script(),
        "handoff_dir": paths.JOBS_SOCKET.parent,
        "run_service": SERVICE,
        "jobs_dir": paths.JOBS_DIR,
        "jobs_socket": paths.JOBS_SOCKET,
        "tmp_link": paths.JOBS_TMP_LINK,
        "slice": SLICE,
    }
    paths.UNIT_FILE.parent.mkdir(parents=True, exist_ok=True)
    if not paths.JOBS_TMP_LINK.is_symlink():
        paths.JOBS_TMP_LINK.symlink_to("/tmp")
    files.replace(_handoff_script(), Path(__file__).with_name("handoff.py").read_bytes(), mode=0o644)
    changed = False
    for name in (SLICE, SERVICE, STARTER, SOCKET):
        text = controller_conf.environment().get_template(f"{name}.j2").render(**values)
        changed |= files.replace(paths.UNIT_FILE.with_name(name), text.encode(), mode=0o644)
    return changed


def remove() -> None:
    """Remove the unit files and the jobs' code. The socket and the jobs have already stopped with controllerd."""
    for name in (SOCKET, STARTER, SERVICE, SLICE):
        paths.UNIT_FILE.with_name(name).unlink(missing_ok=True)
    paths.JOBS_TMP_LINK.unlink(missing_ok=True)
    _handoff_script().unlink(missing_ok=True)
    shutil.rmtree(paths.JOBS_DIR, ignore_errors=True)


def _handoff_script() -> Path:
    """Return where `jobs.handoff` is installed. Jobs cannot read the charm's directory."""
    return paths.JOBS_DIR.with_name("ha-controller-job-handoff.py")
