"""Pid 1 of a unit's host: builds the unit's root file system, then runs the service manager.

The machine's root is mounted read-only, so a charm cannot leave anything behind on it. Every writable location is
private to the unit:

- /var/lib and the home directories are real directories in the run's home, so fsync and rename behave normally.
- /etc, /usr/local and similar directories are overlays on the machine's.
- /run and /tmp are in memory, and are empty after each boot.

Without root, an overlay cannot modify files that the real root owns, so those directories are treated like /var/lib.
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
_DISK_BACKED = ("/var/lib", "/home", "/root")
# Hide these entries, because a real Juju, controller or home directory on the machine does not belong to the unit.
_HIDDEN = ("juju", "ha-controller", "ubuntu", "hactl")
# Without overlays, each unit gets its own copy of these paths, because every host modifies them.
_COPIED = ("/etc/passwd", "/etc/group", "/etc/systemd", "/usr/local/bin")
_KERNEL_MOUNTS = ("/proc", "/sys", "/dev")
# Services are not sandboxed here, so this simply execs the command after `--`.
_SYSTEMD_RUN = '#!/bin/sh\nwhile [ "$1" != -- ]; do shift || exit; done\nshift\nexec "$@"\n'


def main() -> int:
    spec = json.loads(sys.argv[1])
    pid, is_child = namespaces.fork_pid1()
    if not is_child:
        print(f"pid {pid}", flush=True)
        _, status = os.waitpid(pid, 0)
        namespaces.exit_as(status)
    # Open the home now, before the unit's root hides it.
    fork_server = Path(f"/proc/self/fd/{os.open(spec['home'], os.O_PATH)}") / spec["forks"] if spec["forks"] else None
    disk = Path(spec["disk"])
    _make_root(disk, Path(spec["volatile"]), [Path(p) for p in spec["visible"]])
    namespaces.set_hostname(spec["hostname"])
    _install_commands(spec["tool"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    print("ready", flush=True)
    if sys.stdin.readline() != "go\n":  # The daemon connects the network first, so that it is up before any service.
        return 1
    asyncio.run(_serve(fork_server))
    return 0


def _make_root(disk: Path, volatile: Path, visible: list[Path]) -> None:
    visible_fds = [(p, os.open(p, os.O_PATH)) for p in visible]
    machine_mounts = namespaces.mount_points()
    layered = [folder for folder in _LAYERED if Path(folder).is_dir()]
    backing_dirs = {folder: disk / folder.lstrip("/") for folder in _DISK_BACKED}
    if namespaces.has_one_user():
        backing_dirs |= {folder: disk / "mirrors" / folder.lstrip("/") for folder in layered}
    else:
        for folder in layered:
            _layer(folder, disk / "layers", volatile)
    for folder, backing in backing_dirs.items():
        _mirror(Path(folder), backing)
    units = disk / "etc/systemd/system"
    units.mkdir(parents=True, exist_ok=True)
    backing_dirs[str(supervisor.UNIT_FOLDER)] = units
    # Open them all first, because the disk may be under one of the directories that they will cover.
    for folder, fd in [(folder, os.open(backing, os.O_PATH)) for folder, backing in backing_dirs.items()]:
        Path(folder).mkdir(parents=True, exist_ok=True)
        namespaces.mount(f"/proc/self/fd/{fd}", folder, flags=namespaces.BIND | namespaces.RECURSIVE)
        os.close(fd)
    for folder in _EMPTY:
        namespaces.mount("tmpfs", folder, "tmpfs", namespaces.NO_SUID | namespaces.NO_DEV, "mode=1777")
    _add_user()
    for path, fd in visible_fds:
        _expose(path, fd)
    for point in machine_mounts:
        # Make the machine's mounts read-only where possible. Those that are now covered are unreachable anyway.
        if not any(point.is_relative_to(k) for k in (*_KERNEL_MOUNTS, *_EMPTY, *_LAYERED, *_DISK_BACKED)):
            namespaces.make_read_only(point)
    namespaces.mount("proc", "/proc", "proc")
    namespaces.mount("sysfs", "/sys", "sysfs", namespaces.READ_ONLY)
    namespaces.mount("tmpfs", "/dev/shm", "tmpfs", namespaces.NO_SUID | namespaces.NO_DEV, "mode=1777")


def _mirror(folder: Path, backing: Path) -> None:
    """Show the entries of the machine's *folder*, read-only, in *backing*, a plain directory on disk."""
    backing.mkdir(parents=True, exist_ok=True)
    if not os.access(folder, os.R_OK | os.X_OK):
        return
    for entry in sorted(os.scandir(folder), key=lambda e: e.name):
        target = backing / entry.name
        if entry.name in _HIDDEN or target.is_symlink():
            continue
        if entry.is_symlink():
            target.symlink_to(Path(entry.path).readlink())
        elif entry.path in _COPIED and entry.is_dir():
            _mirror(Path(entry.path), target)
        elif entry.path in _COPIED:
            if not target.exists():
                shutil.copyfile(entry.path, target)
        elif entry.is_dir():
            target.mkdir(exist_ok=True)
            namespaces.bind(entry.path, target, read_only=True)
        elif entry.is_file():
            target.touch()
            namespaces.bind(entry.path, target, read_only=True)


def _add_user() -> None:
    """Create the `ubuntu` user, which every Juju machine has."""
    for file, line in (
        ("/etc/passwd", "ubuntu:x:1000:1000::/home/ubuntu:/bin/bash\n"),
        ("/etc/group", "ubuntu:x:1000:\n"),
    ):
        content = Path(file).read_text()
        if "\nubuntu:" not in f"\n{content}":
            Path(file).write_text(line + content)  # The first entry for an id wins.
    Path("/home/ubuntu").mkdir(exist_ok=True)
    if not namespaces.has_one_user():
        shutil.chown("/home/ubuntu", "ubuntu", "ubuntu")


def _layer(folder: str, disk: Path, volatile: Path) -> None:
    """Mount an overlay on *folder*. The upper layer is on disk, or in memory if the disk does not support that."""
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


def _expose(path: Path, fd: int) -> None:
    """Remount, read-only, a directory of the machine that one of the unit's mounts has hidden."""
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
    # The client dispatches on argv[0], which is the invoked name for both symlinks and bind mounts.


async def _serve(fork_server: Path | None) -> None:
    """Run as pid 1 until the host is killed: supervise services, serve systemctl and reap orphans."""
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
