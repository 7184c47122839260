"""Wraps the system calls for isolation: namespaces, mounts, and children that die with their parent.

Namespaces are held by processes only and never named, so nothing is left of them once those processes are gone.
"""

from __future__ import annotations

import ctypes
import errno
import os
import signal
from pathlib import Path
from typing import NoReturn

CLONE_NEWCGROUP = 0x02000000  # conda's Python lacks it in `os`.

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


def pidfd_open(pid: int) -> int:
    """Equivalent to `os.pidfd_open`, which conda's Python lacks."""
    descriptor: int = _libc.syscall(*map(ctypes.c_long, (_SYS_PIDFD_OPEN, pid, 0)))
    _check(descriptor, "pidfd_open")
    return descriptor


def become(uid: int) -> None:
    """Enter a new user namespace with `uid` as this process's user and group id. No other id is mapped."""
    maps = {"setgroups": "deny", "uid_map": f"{uid} {os.geteuid()} 1", "gid_map": f"{uid} {os.getegid()} 1"}
    os.unshare(os.CLONE_NEWUSER)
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
    """Bind-mount *source* at *target*."""
    submounts = []
    try:
        mount(str(source), target, flags=BIND)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        # In a user namespace, a directory can only be bound together with the machine's mounts under it.
        mount(str(source), target, flags=BIND | RECURSIVE)
        submounts = mount_points(Path(target).resolve())
    if read_only:
        for point in (target, *submounts):
            make_read_only(point)


def mount_points(folder: Path = Path("/")) -> list[Path]:
    """Return the mount points at and below this directory."""
    lines = Path("/proc/self/mountinfo").read_bytes().splitlines()
    points = (Path(os.fsdecode(line.split()[4].decode("unicode_escape").encode("latin-1"))) for line in lines)
    return [point for point in points if point.is_relative_to(folder)]


def make_read_only(point: Path | str) -> None:
    """Remount a mount point read-only. Do nothing if it is hidden by another mount or inaccessible to this user."""
    try:
        locked_flags = os.statvfs(point).f_flag & (NO_SUID | NO_DEV | NO_EXEC)  # A user namespace must not drop these.
    except OSError:
        return
    try:
        mount(None, point, flags=REMOUNT | BIND | READ_ONLY | locked_flags)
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
    """Join a process's namespaces. The pid namespace applies only to children that are forked afterwards."""
    kinds = [os.open(f"/proc/{pid}/ns/{kind}", os.O_RDONLY) for kind in ("ipc", "uts", "net", "pid", "mnt")]
    for kind in kinds:
        os.setns(kind)
        os.close(kind)


def fork_pid1() -> tuple[int, bool]:
    """Fork a child that is pid 1 of a new pid namespace, with new net, mount, uts and ipc namespaces.

    Returns (pid, is_child). The child dies with the caller, and everything in its pid namespace dies with it; no mount
    it makes is seen outside. The caller must have one thread only, and may fork nothing else afterwards.
    """
    os.unshare(os.CLONE_NEWPID)
    reader, writer = os.pipe()
    pid = os.fork()
    if pid:
        os.close(reader)
        os.write(writer, b"!")
        os.close(writer)
        return pid, False
    os.close(writer)
    die_with_parent()
    # If the parent died before the prctl call, no signal will arrive. EOF on the pipe detects that case.
    if os.read(reader, 1) != b"!":
        os._exit(1)
    os.close(reader)
    os.unshare(os.CLONE_NEWNS | os.CLONE_NEWNET | os.CLONE_NEWUTS | os.CLONE_NEWIPC)
    mount(None, "/", flags=PRIVATE | RECURSIVE)
    return os.getpid(), True


def exit_as(status: int) -> NoReturn:
    """Exit with the same code as a child that had this wait status. A signal becomes 128 plus its number."""
    code = os.waitstatus_to_exitcode(status)
    os._exit(code if code >= 0 else 128 - code)


def enter_command(pid: int, *, with_users: bool = False, is_container: bool = False) -> list[str]:
    """Return a prefix that makes a command run in a process's namespaces and die with its caller."""
    spaces = ["--mount", "--net", "--pid", "--uts", "--ipc"]
    if with_users:
        spaces += ["--user", "--preserve-credentials"]
    # When a container shuts down, systemd briefly stops all its processes. nsenter stops itself when its child does,
    # but is outside the container and misses the SIGCONT. Its unreaped child then keeps the container from exiting.
    # `timeout 0` sets no time limit. Like nsenter, it forks and reports the child's status, but it ignores stops.
    fork_words = ["--no-fork", "--", "timeout", "--foreground", "0"] if is_container else ["--"]
    return ["nsenter", "--target", str(pid), *spaces, *fork_words, "setpriv", "--pdeathsig", "KILL", "--"]
