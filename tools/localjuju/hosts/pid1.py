"""Pid 1 of a unit's host: builds the unit's root file system, then runs the service manager.

The machine's own root is shown read-only, so that a charm can leave nothing behind on it. What a charm writes to is
the unit's own: /var/lib and the homes are real folders on the home's disk (true fsync, true rename), /etc, /usr/local
and the like are layers over the machine's, /run and /tmp are memory and empty after each boot.

Without root, a layer cannot change what the real root owns. So those folders are then made like /var/lib.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from localjuju import home as homes
from localjuju import namespaces, tool_wire
from localjuju.systemd import supervisor, systemctl

_LAYERED = ("/etc", "/usr/local", "/opt", "/srv", "/var/log")
_EMPTY = ("/run", "/tmp", "/var/tmp")
_OWN = ("/var/lib", "/home", "/root")
# Never shown from the machine: a real Juju, a real controller or a home there is not this unit's.
_NOT_SHOWN = ("juju", "ha-controller", "ubuntu", "hactl")
# Where there are no layers, a unit gets its own copy of these files and folders, because every host changes them.
_CHANGED = ("/etc/passwd", "/etc/group", "/etc/systemd", "/usr/local/bin")
_KERNELS = ("/proc", "/sys", "/dev")
# No service has a sandbox here, so the command after `--` runs in place.
_SYSTEMD_RUN = '#!/bin/sh\nwhile [ "$1" != -- ]; do shift || exit; done\nshift\nexec "$@"\n'


def main() -> int:
    spec = json.loads(sys.argv[1])
    pid, is_child = namespaces.fork_pid1()
    if not is_child:
        print(f"pid {pid}", flush=True)
        _, status = os.waitpid(pid, 0)
        namespaces.exit_as(status)
    # Opened before the unit's own root covers the place where it is.
    fork_server = Path(f"/proc/self/fd/{os.open(spec['home'], os.O_PATH)}") / spec["forks"] if spec["forks"] else None
    disk = Path(spec["disk"])
    _make_root(disk, Path(spec["volatile"]), [Path(p) for p in spec["visible"]])
    namespaces.set_hostname(spec["hostname"])
    _install_commands(spec["tool"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    print("ready", flush=True)
    if sys.stdin.readline() != "go\n":  # The daemon connects the network first, as a machine has it before services.
        return 1
    asyncio.run(_serve(fork_server))
    return 0


def _make_root(disk: Path, volatile: Path, visible: list[Path]) -> None:
    shown = [(p, os.open(p, os.O_PATH)) for p in visible]
    machine = namespaces.mount_points()
    layered = [folder for folder in _LAYERED if Path(folder).is_dir()]
    own = {folder: disk / folder.lstrip("/") for folder in _OWN}
    if namespaces.has_one_user():
        own |= {folder: disk / "mirrors" / folder.lstrip("/") for folder in layered}
    else:
        for folder in layered:
            _layer(folder, disk / "layers", volatile)
    for folder, backing in own.items():
        _mirror(Path(folder), backing)
    units = disk / "etc/systemd/system"
    units.mkdir(parents=True, exist_ok=True)
    own[str(supervisor.UNIT_FOLDER)] = units
    # All are opened first, because the disk may be below one of the folders that they cover.
    for folder, fd in [(folder, os.open(backing, os.O_PATH)) for folder, backing in own.items()]:
        Path(folder).mkdir(parents=True, exist_ok=True)
        namespaces.mount(f"/proc/self/fd/{fd}", folder, flags=namespaces.BIND | namespaces.RECURSIVE)
        os.close(fd)
    for folder in _EMPTY:
        namespaces.mount("tmpfs", folder, "tmpfs", namespaces.NO_SUID | namespaces.NO_DEV, "mode=1777")
    _add_user()
    for path, fd in shown:
        _show(path, fd)
    for point in machine:
        # Best effort on the machine's own mounts: those now covered cannot be reached, which is as good.
        if not any(point.is_relative_to(k) for k in (*_KERNELS, *_EMPTY, *_LAYERED, *_OWN)):
            namespaces.make_read_only(point)
    namespaces.mount("proc", "/proc", "proc")
    namespaces.mount("sysfs", "/sys", "sysfs", namespaces.READ_ONLY)
    namespaces.mount("tmpfs", "/dev/shm", "tmpfs", namespaces.NO_SUID | namespaces.NO_DEV, "mode=1777")


def _mirror(folder: Path, backing: Path) -> None:
    """Show the entries of the machine's *folder*, read-only, in *backing*, a plain folder on disk."""
    backing.mkdir(parents=True, exist_ok=True)
    if not os.access(folder, os.R_OK | os.X_OK):
        return
    for entry in sorted(os.scandir(folder), key=lambda e: e.name):
        target = backing / entry.name
        if entry.name in _NOT_SHOWN or target.is_symlink():
            continue
        if entry.is_symlink():
            target.symlink_to(Path(entry.path).readlink())
        elif entry.path in _CHANGED and entry.is_dir():
            _mirror(Path(entry.path), target)
        elif entry.path in _CHANGED:
            if not target.exists():
                shutil.copyfile(entry.path, target)
        elif entry.is_dir():
            target.mkdir(exist_ok=True)
            namespaces.bind(entry.path, target, read_only=True)
        elif entry.is_file():
            target.touch()
            namespaces.bind(entry.path, target, read_only=True)


def _add_user() -> None:
    """Give the unit the user `ubuntu`, whom Juju's machines have."""
    for file, line in (
        ("/etc/passwd", "ubuntu:x:1000:1000::/home/ubuntu:/bin/bash\n"),
        ("/etc/group", "ubuntu:x:1000:\n"),
    ):
        known = Path(file).read_text()
        if "\nubuntu:" not in f"\n{known}":
            Path(file).write_text(line + known)  # The first name of an id counts.
    Path("/home/ubuntu").mkdir(exist_ok=True)
    if not namespaces.has_one_user():
        shutil.chown("/home/ubuntu", "ubuntu", "ubuntu")


def _layer(folder: str, disk: Path, volatile: Path) -> None:
    """An overlay over the machine's folder; its upper layer is on disk, or in memory if that disk cannot carry one."""
    name = folder.strip("/").replace("/", "-")
    for base in (disk, volatile):
        upper, work = base / name / "upper", base / name / "work"
        upper.mkdir(parents=True, exist_ok=True)
        work.mkdir(exist_ok=True)
        try:
            namespaces.mount("overlay", folder, "overlay", data=f"lowerdir={folder},upperdir={upper},workdir={work}")
            return
        except OSError:
            if base is volatile:
                raise


def _show(path: Path, fd: int) -> None:
    """Show again, read-only, a folder of the machine that an empty one of the unit's has covered."""
    path.mkdir(parents=True, exist_ok=True)
    namespaces.bind(f"/proc/self/fd/{fd}", path, read_only=True)
    os.close(fd)


def _install_commands(tool: str) -> None:
    commands = Path("/usr/local/bin")
    commands.mkdir(parents=True, exist_ok=True)
    for name in ("systemctl", "journalctl", "juju-exec", "juju-run"):
        link = commands / name
        if link.is_symlink():
            link.unlink()
        link.symlink_to(tool)
    (commands / "systemd-run").write_text(_SYSTEMD_RUN)
    (commands / "systemd-run").chmod(0o755)
    for name in ("systemctl", "journalctl"):
        real = Path("/usr/bin") / name
        if real.exists():  # Even its full path must not reach the machine's service manager.
            namespaces.bind(tool, real)
    # A client that reads its name from argv[0] works for both: a bind keeps the name of its place.


async def _serve(fork_server: Path | None) -> None:
    """Be pid 1: supervise, answer systemctl, reap, until the host is killed."""
    services = supervisor.Supervisor(fork_server)
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGCHLD, services.reap)
    Path("/run/systemd").mkdir()
    listener = homes.listen(Path("/run/systemd/localjuju.socket"))
    async with await tool_wire.serve(listener, systemctl.Systemctl(services).answer):
        await services.boot()
        print("up", flush=True)
        await asyncio.Event().wait()


if __name__ == "__main__":
    sys.exit(main())
