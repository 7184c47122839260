"""Checks whether the disk has room for what the node will write.

A node with a full disk responds to every request but appends nothing, so the controller warns before the disk is full.
"""

from __future__ import annotations

import os

from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem

# Raft creates its log in segments of 8 MiB: the one that it writes, and two more in advance.
MIN_BYTES = 24 << 20


def full(directory: object) -> Problem:
    return Code.DISK_FULL(directory=directory, mib=MIN_BYTES >> 20)


def has_room(found: os.statvfs_result) -> bool:
    """Return whether the file system with these statistics has enough free space and inodes."""
    no_inodes = found.f_files > 0 and not found.f_favail  # Some file systems do not count inodes.
    return found.f_bavail * found.f_frsize >= MIN_BYTES and not no_inodes
