"""Configures the systemd timer for scheduled backups from the charm's options. The timer works without Juju."""

from __future__ import annotations

import sys
from pathlib import Path

from charmlibs import systemd

import controller_conf
import paths
from backup import due_times, last_backup
from dbaccessor.support import files
from options import Backups

SERVICE = "ha-controller-backup.service"
TIMER = "ha-controller-backup.timer"


def apply(wanted: Backups | None, charm_dir: Path, unit: str) -> None:
    """Start, change or remove the timer. If `wanted` is None, do nothing. Raises OSError or SystemdError."""
    if wanted is None:
        return
    due_times.sync(wanted.calendar)
    if not wanted.calendar:
        remove()
        return
    values = {"unit": unit, "python": sys.executable, "charm_dir": charm_dir, "backups": wanted}
    changed = False
    for path in (_path(SERVICE), _path(TIMER)):
        text = controller_conf.environment().get_template(f"{path.name}.j2").render(**values)
        changed |= files.replace(path, text.encode(), mode=0o644)
    if not _boot_link().is_symlink():
        _boot_link().parent.mkdir(exist_ok=True)
        _boot_link().symlink_to(_path(TIMER))
    if changed:
        systemd.daemon_reload()
    if changed or not systemd.service_running(TIMER):
        systemd.service_restart(TIMER)


def remove() -> None:
    """Remove the timer. A backup in progress is not interrupted."""
    if not _path(TIMER).exists():
        return
    systemd.service_stop(TIMER)
    for path in (_boot_link(), _path(SERVICE), _path(TIMER)):
        path.unlink(missing_ok=True)
    last_backup.forget()
    systemd.daemon_reload()


def _path(name: str) -> Path:
    return paths.UNIT_FILE.with_name(name)


def _boot_link() -> Path:
    return paths.UNIT_FILE.parent / "timers.target.wants" / TIMER
