"""Makes a process of root act as the owner of a state directory, so that the service can still read every file."""

from __future__ import annotations

import contextlib
import os
import pwd
from collections.abc import Iterable
from pathlib import Path

_CONF = "controller.conf"


def become(state_dir: Path, needed: Iterable[str | Path] = ()) -> None:
    """If root calls this, take the user and the groups of the directory's owner for good. Raises OSError.

    The owner is that of controller.conf. Before the first start, it is that of the nearest folder that exists, but only
    if that user can read this package and the `needed` files. Otherwise that user does not run the service.
    """
    if os.geteuid() != 0:
        return
    deciding = next(path for path in (state_dir / _CONF, state_dir, *state_dir.absolute().parents) if path.exists())
    found = deciding.stat()
    if found.st_uid == 0:
        return
    group = found.st_gid
    groups = [found.st_gid]
    with contextlib.suppress(KeyError):
        entry = pwd.getpwuid(found.st_uid)
        group = entry.pw_gid
        groups = os.getgrouplist(entry.pw_name, entry.pw_gid)
    before = os.getresgid(), os.getgroups()
    try:
        os.setgroups(groups)
        os.setresgid(group, group, group)
        os.setresuid(found.st_uid, 0, 0)  # `access` asks for the real user.
        if deciding.name == _CONF or all(os.access(path, os.R_OK) for path in (__file__, os.__file__, *needed)):
            os.setresuid(found.st_uid, found.st_uid, found.st_uid)
            return
    except OSError as error:  # In a container, root may lack the capability.
        if deciding.name == _CONF:
            raise PermissionError(f"run this command as the user that owns {state_dir}: {error.strerror}") from error
    with contextlib.suppress(OSError):
        os.setresuid(0, 0, 0)
        os.setresgid(*before[0])
        os.setgroups(before[1])
