"""Installs and runs controllerd as a systemd service, and puts hactl on the PATH.

Both run from a copy of the charm's code (`installed_copy`), and nothing is downloaded. The service starts at
boot, unless an operator has stopped it on purpose (`controller.unit.hold`). After a boot, controllerd may have to wait
for a hook before it starts its node (`dbaccessor.member.policy.after_reboot`).
"""

from __future__ import annotations

import contextlib
import hashlib
import logging
import os
import re
import shlex
import shutil
import time
from collections.abc import Callable
from pathlib import Path

from charmlibs import systemd

import controller_conf
import installed_copy
import old_release
import paths
import storage
from controller.unit import confinement, hold
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.support import files
from jobs import runs, services
from options import LOG_LEVEL_DEFAULT, Options
from topology import Goal

logger = logging.getLogger(__name__)

SERVICE = "ha-controller.service"
RESTART_DUE = hold.RESTART_DUE  # The file contains the digest of the code that controllerd ran before the change.
# The mtime of RESTART_DUE records when the restart became due. `pause_restart_timer` sets it to this value to pause the
# count.
_NOT_COUNTING = 0
_DATA_KEPT_MESSAGE = "data kept in {}, for as long as this machine exists"
_LOG_LEVEL = re.compile(r" --log-level (\w+)")
_CODE = re.compile(r'"HA_CONTROLLER_CODE=([^"]*)"')
# Extracts the Juju unit that owns the service and the data, and that unit's charm directory, from the `notify_command`
# in the systemd unit file.
_OWNER = re.compile(r'"HA_CONTROLLER_NOTIFY=juju-exec -u (\S+) \S+ ([^"]+)/dispatch"')

# Hide the five DEBUG lines that charmlibs.systemd logs for each command. A failed command raises an exception anyway.
logging.getLogger("charmlibs.systemd").setLevel(logging.INFO)


def install(charm_dir: Path, unit: str, options: Options) -> bool:
    """Write the systemd unit file and hactl, and create the state directory. Return whether controllerd must restart.

    A changed unit file only takes effect when the charm restarts controllerd (`ensure_running`). Until then, a crash or
    a reboot starts the old code. The file `restart-due` exists from the change until that restart has succeeded.

    Raises `old_release.StillRunning` and `installed_copy.CannotStart` before it changes anything.
    """
    paths.STATE_DIR.mkdir(mode=0o700, parents=True, exist_ok=True)
    paths.STATE_DIR.chmod(0o700)
    with contextlib.suppress(OSError):  # Trouble with a separate backup disk must not keep controllerd from starting.
        paths.BACKUPS.mkdir(mode=0o700, exist_ok=True)
    code_digest = installed_copy.digest(charm_dir)
    code = hashlib.sha256(f"{code_digest} {options.restart_key}".encode()).hexdigest()[:16]
    marker = paths.STATE_DIR / RESTART_DUE
    active_code = _search(_CODE, paths.UNIT_FILE)
    if active_code not in (None, code) or marker.exists():
        old_release.check()
    copy = installed_copy.ensure(charm_dir, code_digest, is_replacement=paths.UNIT_FILE.exists())
    environment = copy.environment
    hactl = _render(
        "hactl.j2",
        unit=unit,
        python=copy.python,
        # hactl needs the last two variables to stop and start the service when it replaces data
        # (`controller.hactl.unit_service`).
        environment={
            **environment,
            "HA_CONTROLLER_STATE_DIR": str(paths.STATE_DIR),
            "HA_CONTROLLER_UNIT": unit,
        },
    )
    service = _render(
        "ha-controller.service.j2",
        unit=unit,
        python=copy.python,
        state_dir=paths.STATE_DIR,
        data_dir=paths.STATE_DIR.resolve(),
        start_permit=paths.START_PERMIT,
        log_level=options.log_level,
        backups_dir=paths.BACKUPS,
        jobs_dir=paths.JOBS_DIR,
        jobs_socket=paths.JOBS_SOCKET,
        jobs_socket_unit=services.SOCKET,
        sandbox=confinement.SANDBOX,
        environment={
            **environment,
            "PYTHONUNBUFFERED": "1",
            "HA_CONTROLLER_BACKUPS": str(paths.BACKUPS),
            # This digest changes with the code, and with each option that needs a restart. The changed unit file then
            # makes a restart due.
            "HA_CONTROLLER_CODE": code,
            "HA_CONTROLLER_NOTIFY": notify_command(charm_dir, unit),
        },
    )
    _write(paths.HACTL, hactl, 0o755)
    needrestart = _render("needrestart.conf.j2", unit=unit, charm_pattern=re.escape(str(charm_dir)))
    _write(paths.NEEDRESTART, needrestart, 0o644)
    must_reload = services.write(unit)
    if not paths.UNIT_FILE.exists():
        must_reload |= _write(paths.UNIT_FILE, service, 0o644)
    if files.holds(paths.UNIT_FILE, service.encode(), mode=0o644):
        paths.NEXT_UNIT_FILE.unlink(missing_ok=True)
    else:
        if not marker.exists():
            _write(marker, f"{active_code or ''}\n", 0o600)
        if _write(paths.NEXT_UNIT_FILE, service, 0o644):
            marker.touch()
        # The unit file of 0.11.0 would start the new files in the charm directory, and report the old digest.
        if str(paths.CODE_DIR) not in paths.UNIT_FILE.read_text():
            _activate_next_unit_file()
    if not _boot_link().is_symlink():
        # Create the symlink directly, because on a full disk, `systemctl enable` fails without giving the cause.
        _boot_link().parent.mkdir(exist_ok=True)
        _boot_link().symlink_to(paths.UNIT_FILE)
    if must_reload:
        systemd.daemon_reload()
    _delete_unused_code()
    return marker.exists()


def _delete_unused_code() -> None:
    installed_copy.delete_unused((paths.UNIT_FILE, paths.NEXT_UNIT_FILE, paths.HACTL))


def _activate_next_unit_file() -> None:
    """Make systemd use the pending unit file, if there is one."""
    if paths.NEXT_UNIT_FILE.exists():
        _write(paths.UNIT_FILE, paths.NEXT_UNIT_FILE.read_text(), 0o644)
        logger.info("%s written", paths.UNIT_FILE)
    if (paths.STATE_DIR / RESTART_DUE).exists():  # An earlier hook may have failed just before the reload.
        systemd.daemon_reload()
    paths.NEXT_UNIT_FILE.unlink(missing_ok=True)


def confinement_note() -> Problem | None:
    """Return a note for the unit's status if controllerd runs without its sandbox."""
    return Code.UNCONFINED() if confinement.DROP_IN.exists() else None


def _boot_link() -> Path:
    """Return the link that makes systemd start the service at boot."""
    return paths.UNIT_FILE.parent / "multi-user.target.wants" / paths.UNIT_FILE.name


def restart_pending_seconds() -> float | None:
    """Return how long a restart has been due, by the wall clock, or None if no restart is due."""
    try:
        since = (paths.STATE_DIR / RESTART_DUE).stat().st_mtime
    except FileNotFoundError:
        return None
    return 0.0 if since == _NOT_COUNTING else time.time() - since


def pause_restart_timer() -> None:
    """Keep `restart_pending_seconds` at zero, so that hours between two hooks do not use up the deadline."""
    os.utime(paths.STATE_DIR / RESTART_DUE, (_NOT_COUNTING, _NOT_COUNTING))


def resume_restart_timer() -> None:
    """Let `restart_pending_seconds` count from now, if `pause_restart_timer` has paused it."""
    marker = paths.STATE_DIR / RESTART_DUE
    if marker.stat().st_mtime == _NOT_COUNTING:
        marker.touch()


def is_refresh_rolled_back(running: str) -> bool:
    """Return whether the refresh was rolled back: the code that controllerd runs (`running`) is installed again."""
    return (paths.STATE_DIR / RESTART_DUE).read_text().strip() == running == installed_code() != ""


def clear_pending_restart() -> None:
    """Record that controllerd runs the installed code, so that no restart is due any more."""
    if paths.NEXT_UNIT_FILE.exists():
        _activate_next_unit_file()
    (paths.STATE_DIR / RESTART_DUE).unlink(missing_ok=True)


def installed_code() -> str:
    """Return the code digest in the newest unit file, which may be pending, or "" if there is no service."""
    return _search(_CODE, paths.NEXT_UNIT_FILE, paths.UNIT_FILE) or ""


def log_level() -> str:
    """Return the log level in the newest unit file, or the default if there is none."""
    return _search(_LOG_LEVEL, paths.NEXT_UNIT_FILE, paths.UNIT_FILE) or LOG_LEVEL_DEFAULT


def _search(pattern: re.Pattern[str], *unit_files: Path) -> str | None:
    """Return the pattern's group in the first of these files that has a match."""
    for file in unit_files:
        with contextlib.suppress(FileNotFoundError):
            if match := pattern.search(file.read_text()):
                return match[1]
    return None


def is_running() -> bool:
    return systemd.service_running(SERVICE)


def ensure_running(*, restart: bool) -> bool:
    """Start controllerd if it is not running, or restart it if `restart` is true. Return whether either happened.

    If an operator has stopped controllerd on purpose, make sure that it is stopped instead.
    """
    if hold.is_held(paths.STATE_DIR):
        stop()
        return False
    running = systemd.service_running(SERVICE)
    if running and not restart:
        return False
    if not running and runs.are_delaying_shutdown():
        return False  # Starting would cancel the operator's stop, and block this hook until the run ends.
    logger.info("%s controllerd", "restarting" if running else "starting")
    # After a crash, systemd may start the old unit file before the new one is loaded.
    must_restart = running or paths.NEXT_UNIT_FILE.exists()
    _activate_next_unit_file()
    systemd.service_restart(SERVICE) if must_restart else systemd.service_start(SERVICE)
    clear_pending_restart()
    _delete_unused_code()
    return True


def permit_start() -> bool:
    """Permit controllerd to start its node. Return True if the permit is new and controllerd is already running.

    The permit lasts until the next reboot. Write controller.conf first: the new file may say that the cluster has
    continued without this unit, and then the node must not start.
    """
    if paths.START_PERMIT.exists():
        return False
    paths.START_PERMIT.parent.mkdir(mode=0o700, exist_ok=True)
    paths.START_PERMIT.touch(mode=0o600)
    return is_running()


def stop() -> None:
    """Stop controllerd if it is running. Before it exits, it hands its leader and voter roles over to other members."""
    if paths.UNIT_FILE.exists() and (systemd.service_running(SERVICE) or runs.are_delaying_shutdown()):
        systemd.service_stop(SERVICE)


def other_unit(unit: str, goal_state: Callable[[], Goal | None]) -> str | None:
    """Return the other unit that owns the service and the data on this machine, or None if there is none.

    A removed unit does not count. It is recognized by its charm directory being gone, or by goal-state not listing it.
    """
    owner, charm_dir = _read_owner()
    if owner in ("", unit) or not charm_dir.exists():
        return None
    if owner.rpartition("/")[0] == unit.rpartition("/")[0]:  # goal-state names only units of this application.
        goal = goal_state()
        if goal is not None and owner not in goal.alive | goal.dying:
            return None
    return owner


def clear_predecessor(unit: str) -> None:
    """Clean up after a removed unit that used this machine. Call this only if `other_unit` returns None."""
    owner, _ = _read_owner()
    if owner not in ("", unit):
        logger.info("%s has been removed from this machine; %s", owner, remove())


def _read_owner() -> tuple[str, Path]:
    """Return the unit that owns the service and its charm directory. The unit is "" if there is no service."""
    try:
        match = _OWNER.search(paths.UNIT_FILE.read_text())
    except FileNotFoundError:
        match = None
    return (match[1], Path(match[2])) if match else ("", Path())


def remove() -> str:
    """Remove the service and hactl, but never the data. Return a message that says where the data is now."""
    stop()
    # Remove systemd's unit file last, because it says which Juju unit owns the data.
    outcome = _keep_data()
    paths.HACTL.unlink(missing_ok=True)
    paths.NEEDRESTART.unlink(missing_ok=True)
    paths.START_PERMIT.unlink(missing_ok=True)
    confinement.DROP_IN.unlink(missing_ok=True)
    services.remove()
    shutil.rmtree(paths.CODE_DIR, ignore_errors=True)
    if paths.UNIT_FILE.exists():
        _boot_link().unlink(missing_ok=True)
        paths.UNIT_FILE.unlink()
        systemd.daemon_reload()
    return outcome


def _keep_data() -> str:
    """Delete the unit's secrets, such as its private key, but keep the data. Return a message with its location."""
    if storage.is_used():
        storage.remove_private_files(paths.STATE_DIR)
        paths.STATE_DIR.unlink()
        return f"data left in the storage volume named {storage.NAME}"
    if not paths.STATE_DIR.exists():
        # An earlier hook of this removal may have renamed the directory.
        newest_removed = max(paths.STATE_DIR.parent.glob(f"{paths.STATE_DIR.name}.removed-*"), default=None)
        return (
            "no data is left on this machine" if newest_removed is None else _DATA_KEPT_MESSAGE.format(newest_removed)
        )
    storage.remove_private_files(paths.STATE_DIR)
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    for suffix in ("", *(f".{n}" for n in range(1, 1000))):
        target = paths.STATE_DIR.with_name(f"{paths.STATE_DIR.name}.removed-{stamp}{suffix}")
        if not target.exists():
            paths.STATE_DIR.rename(target)
            return _DATA_KEPT_MESSAGE.format(target)
    raise FileExistsError(f"{paths.STATE_DIR}.removed-{stamp}")


def notify_command(charm_dir: Path, unit: str) -> str:
    """Return the command that makes Juju run the charm again, with the event db-state-changed."""
    return f"juju-exec -u {unit} JUJU_DISPATCH_PATH=hooks/db-state-changed {charm_dir}/dispatch"


def ask_for_hook(charm_dir: Path, unit: str) -> None:
    """Make Juju run the charm again soon after this hook. If that fails, the next update-status hook does the work."""
    hook_variables = ("JUJU_CONTEXT_ID", "OPERATOR_DISPATCH")  # juju-exec refuses to run if it finds these.
    environment = {k: v for k, v in os.environ.items() if k not in hook_variables}
    command = shlex.split(notify_command(charm_dir, unit))
    to_devnull = [(os.POSIX_SPAWN_OPEN, descriptor, os.devnull, os.O_RDWR, 0) for descriptor in range(3)]
    try:
        # juju-exec blocks until this hook ends, so don't wait for it. It is reparented to init when the hook exits.
        try:
            os.posix_spawnp(command[0], command, environment, file_actions=to_devnull, setsid=True)
        except NotImplementedError:  # conda's Python, on which localjuju may run the charm, lacks `setsid`.
            os.posix_spawnp(command[0], command, environment, file_actions=to_devnull, setpgroup=0)
    except OSError as error:
        logger.debug("cannot start juju-exec: %s", error)


def _render(template: str, **values: object) -> str:
    return controller_conf.environment().get_template(template).render(**values)


def _write(path: Path, text: str, mode: int) -> bool:
    path.parent.mkdir(parents=True, exist_ok=True)
    try:
        return files.replace(path, text.encode(), mode=mode)
    except OSError as error:
        error.filename = error.filename or str(path)  # The OSError of a failed write() has no file name.
        raise
