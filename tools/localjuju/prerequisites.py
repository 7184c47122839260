"""Checks whether this user can start a run on this machine, and suggests a fix if not.

If there is a problem, `python -m localjuju.prerequisites` prints it and exits with status 1.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

# An ordinary user's PATH often lacks the sbin directories.
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

_PACKAGES = {
    "ip": "iproute2",
    "nft": "nftables",
    "mount": "mount",
    "nsenter": "util-linux",
    "setpriv": "util-linux",
    "unshare": "util-linux",
    "perl": "perl-base",
}
# Kernel settings, each with the value that disables user namespaces and a value that enables them.
_SETTINGS = {
    "kernel.apparmor_restrict_unprivileged_userns": ("1", "0"),
    "kernel.unprivileged_userns_clone": ("0", "1"),
    "user.max_user_namespaces": ("0", "1000"),
}
_NO_NETWORK = 77
_TRIAL = f"""
mount -t sysfs -o ro sysfs /sys || exit
ip link add v0 type veth peer name v1 && ip link add br0 type bridge && nft add table bridge t0 || exit {_NO_NETWORK}
"""
_TRIAL_SECONDS = 60


def problem() -> str | None:
    """Try the operations that a run needs. Return a description of the problem and its fix, or None."""
    path = f"{SYSTEM_PATH}:{os.environ.get('PATH', '')}"
    if missing := [program for program in _PACKAGES if not shutil.which(program, path=path)]:
        packages = " ".join(sorted({_PACKAGES[program] for program in missing}))
        return (
            f"this machine is missing {', '.join(missing)}. Namespaces must also be enabled (see"
            f" docs/tutorial/first-cluster.md). As root, run: apt-get install {packages}"
        )
    is_root = os.geteuid() == 0
    user = [] if is_root else ["--map-root-user"]
    result = subprocess.run(
        ["unshare", *user, "--net", "--pid", "--uts", "--ipc", "--kill-child", "--mount-proc", "sh", "-c", _TRIAL],
        env={"PATH": path},
        capture_output=True,
        text=True,
        timeout=_TRIAL_SECONDS,
        check=False,
    )
    if result.returncode == 0:
        return None
    error = result.stderr.partition("\n")[0]
    if result.returncode == _NO_NETWORK:
        return (
            f"cannot create a network for the units ({error}). The kernel must support veth,"
            " bridges and nftables on bridges, and a container needs --privileged"
        )
    return f"cannot create namespaces for the units ({error}). {remedy(is_root)}"


def remedy(is_root: bool, settings: Path = Path("/proc/sys")) -> str:
    """Return advice for a user who is not allowed to create namespaces."""
    if is_root:
        return "Root needs CAP_SYS_ADMIN and CAP_NET_ADMIN: if this is a container, start it with --privileged"
    for name, (refusing, permitting) in _SETTINGS.items():
        file = settings / name.replace(".", "/")
        if os.access(file, os.R_OK) and file.read_text().strip() == refusing:
            return f"Run this with sudo, or enable user namespaces for all users: sudo sysctl {name}={permitting}"
    return "Run this with sudo, or on a machine that allows user namespaces. A container needs --privileged"


if __name__ == "__main__":
    sys.exit(problem())
