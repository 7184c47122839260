"""Wraps the system calls for isolation: namespaces, mounts, and children that die with their parent.

Namespaces are held by processes only and never named, so nothing is left of them once those processes are gone.
Python 3.11 has neither os.unshare nor os.setns, hence ctypes.
"""

from __future__ import annotations

import ctypes
import errno
import os
import signal
from pathlib import Path
from typing import NoReturn

NEW_MOUNTS = 0x00020000
NEW_CONTROL_GROUPS = 0x02000000
NEW_HOSTNAME = 0x04000000
NEW_IPC = 0x08000000
NEW_USERS = 0x10000000
NEW_PIDS = 0x20000000
NEW_NETWORK = 0x40000000

READ_ONLY = 0x1
NO_SUID = 0x2
NO_DEV = 0x4
NO_EXEC = 0x8
REMOUNT = 0x20
BIND = 0x1000
RECURSIVE = 0x4000
PRIVATE = 0x40000

_PR_SET_PDEATHSIG = 1
_SYS_PIDFD_OPEN = 434
_libc = ctypes.CDLL(None, use_errno=True)


def _check(result: int, what: str) -> None:
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, f"{what}: {os.strerror(code)}")


def unshare(flags: int) -> None:
    """Give this process new namespaces (of pids: give them to its future children)."""
    _check(_libc.unshare(flags), "unshare")


def pidfd_open(pid: int) -> int:
    """As `os.pidfd_open`, which conda's Python lacks."""
    descriptor: int = _libc.syscall(*map(ctypes.c_long, (_SYS_PIDFD_OPEN, pid, 0)))
    _check(descriptor, "pidfd_open")
    return descriptor


def become(uid: int) -> None:
    """Enter a new user namespace, in which this process has this user and group id. No other id exists there."""
    maps = {"setgroups": "deny", "uid_map": f"{uid} {os.geteuid()} 1", "gid_map": f"{uid} {os.getegid()} 1"}
    unshare(NEW_USERS)
    for name, text in maps.items():
        Path("/proc/self", name).write_text(text)


def has_one_user() -> bool:
    """Return whether this user namespace has only one id, as after `become`."""
    return Path("/proc/self/uid_map").read_text().split()[2:] == ["1"]


def mount(source: str | None, target: Path | str, kind: str | None = None, flags: int = 0, data: str = "") -> None:
    """mount(2). Raises OSError naming the target."""
    encoded = [os.fsencode(source) if source else None, os.fsencode(target), kind.encode() if kind else None]
    _check(
        _libc.mount(*encoded, ctypes.c_ulong(flags), data.encode() if data else None),
        f"mount {kind or source} on {target}",
    )


def bind(source: Path | str, target: Path | str, *, read_only: bool = False) -> None:
    """Show *source* at *target* too."""
    below = []
    try:
        mount(str(source), target, flags=BIND)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        # A user namespace can show a folder only together with the machine's mounts below it.
        mount(str(source), target, flags=BIND | RECURSIVE)
        below = mount_points(Path(target).resolve())
    if read_only:
        for point in (target, *below):
            make_read_only(point)


def mount_points(folder: Path = Path("/")) -> list[Path]:
    """Return the mount points at and below this folder."""
    lines = Path("/proc/self/mountinfo").read_bytes().splitlines()
    points = (Path(os.fsdecode(line.split()[4].decode("unicode_escape").encode("latin-1"))) for line in lines)
    return [point for point in points if point.is_relative_to(folder)]


def make_read_only(point: Path | str) -> None:
    """Forbid writes through this mount, unless it is covered or out of this user's reach."""
    try:
        kept = os.statvfs(point).f_flag & (NO_SUID | NO_DEV | NO_EXEC)  # A user namespace must not drop these.
    except OSError:
        return
    try:
        mount(None, point, flags=REMOUNT | BIND | READ_ONLY | kept)
    except OSError as error:
        if error.errno != errno.EINVAL:  # The path leads into a mount that covers this one.
            raise


def set_hostname(name: str) -> None:
    raw = name.encode()
    _check(_libc.sethostname(raw, len(raw)), "sethostname")


def die_with_parent() -> None:
    """Have the kernel kill this process as soon as the thread that forked it exits."""
    _check(_libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0), "prctl")


def enter(pid: int) -> None:
    """Join the namespaces of a process; its process numbers are for children that are forked from now on."""
    kinds = [os.open(f"/proc/{pid}/ns/{kind}", os.O_RDONLY) for kind in ("ipc", "uts", "net", "pid", "mnt")]
    for kind in kinds:
        _check(_libc.setns(kind, 0), "setns")
        os.close(kind)


def fork_pid1() -> tuple[int, bool]:
    """Fork a child that is pid 1 of a new pid namespace, with new net, mount, uts and ipc namespaces.

    Returns (pid, is_child). The child dies with the caller, and everything in its pid namespace dies with it; no mount
    it makes is seen outside. The caller must have one thread only, and may fork nothing else afterwards.
    """
    unshare(NEW_PIDS)
    reader, writer = os.pipe()
    pid = os.fork()
    if pid:
        os.close(reader)
        os.write(writer, b"!")
        os.close(writer)
        return pid, False
    os.close(writer)
    die_with_parent()
    # Had the parent died before the line above, no signal would ever come: its end of the pipe tells.
    if os.read(reader, 1) != b"!":
        os._exit(1)
    os.close(reader)
    unshare(NEW_MOUNTS | NEW_NETWORK | NEW_HOSTNAME | NEW_IPC)
    mount(None, "/", flags=PRIVATE | RECURSIVE)
    return os.getpid(), True


def exit_as(status: int) -> NoReturn:
    """End this process the way a child with this wait status ended (a signal becomes 128 + its number)."""
    code = os.waitstatus_to_exitcode(status)
    os._exit(code if code >= 0 else 128 - code)


def enter_command(pid: int, *, with_users: bool = False) -> list[str]:
    """Return the words before a command that let it run in the namespaces of a process, and die with its caller."""
    spaces = ["--mount", "--net", "--pid", "--uts", "--ipc"]
    if with_users:
        spaces += ["--user", "--preserve-credentials"]
    return ["nsenter", "--target", str(pid), *spaces, "--", "setpriv", "--pdeathsig", "KILL", "--"]
