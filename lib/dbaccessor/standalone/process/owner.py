"""Switches a root process to the owner of a state directory, so that the service can still read every file."""

from __future__ import annotations

import contextlib
import os
import pwd
from collections.abc import Iterable
from pathlib import Path

_CONF = "controller.conf"


def become(state_dir: Path, needed: Iterable[str | Path] = ()) -> None:
    """If running as root, permanently switch to the user and groups of the directory's owner. Raises OSError.

    The owner is taken from controller.conf. Before the first start, it is taken from the nearest existing directory,
    but only if that user can read this package and the `needed` files. A user who cannot is not the one that runs the
    service.
    """
    if os.geteuid() != 0:
        return
    reference = next(path for path in (state_dir / _CONF, state_dir, *state_dir.absolute().parents) if path.exists())
    file_stat = reference.stat()
    if file_stat.st_uid == 0:
        return
    group = file_stat.st_gid
    groups = [file_stat.st_gid]
    with contextlib.suppress(KeyError):
        entry = pwd.getpwuid(file_stat.st_uid)
        group = entry.pw_gid
        groups = os.getgrouplist(entry.pw_name, entry.pw_gid)
    original_groups = os.getresgid(), os.getgroups()
    try:
        os.setgroups(groups)
        os.setresgid(group, group, group)
        os.setresuid(file_stat.st_uid, 0, 0)  # `access` checks against the real user id.
        if reference.name == _CONF or all(os.access(path, os.R_OK) for path in (__file__, os.__file__, *needed)):
            os.setresuid(file_stat.st_uid, file_stat.st_uid, file_stat.st_uid)
            return
    except OSError as error:  # In a container, root may lack the capability.
        if reference.name == _CONF:
            raise PermissionError(f"run this command as the user that owns {state_dir}: {error.strerror}") from error
    with contextlib.suppress(OSError):
        os.setresuid(0, 0, 0)
        os.setresgid(*original_groups[0])
        os.setgroups(original_groups[1])
