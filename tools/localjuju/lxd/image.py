"""Makes the image of the containers: the machine's Debian or Ubuntu with systemd and Python, and nothing of a charm.

It is made once for each recipe, in a minute, and kept in the user's cache.
"""

from __future__ import annotations

import hashlib
import os
import platform
import shutil
import subprocess
import tempfile
from pathlib import Path

_PROGRAMS = ("lxd", "lxc", "mmdebstrap", "mksquashfs")
_PACKAGES = "systemd,systemd-sysv,dbus,iproute2,python3,perl-base,ca-certificates,sudo,procps,openssh-client"
_NOT_INSTALLED = ("/usr/share/man/*", "/usr/share/doc/*", "/usr/share/locale/*")

# localjuju connects the network from outside. No service may start before, as on a machine that has its cards.
_CARD = """[Unit]
Description=Wait for the network card
DefaultDependencies=no
Before=sysinit.target
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'until ip address show dev eth0 scope global | grep -q inet; do sleep 0.02; done'
"""
_CUSTOMIZE = f"""set -e
cat > "$1/etc/systemd/system/card.service" <<'UNIT'
{_CARD}UNIT
mkdir -p "$1/etc/systemd/system/sysinit.target.wants"
ln -s ../card.service "$1/etc/systemd/system/sysinit.target.wants/card.service"
ln -s /dev/null "$1/etc/systemd/system/systemd-binfmt.service"
for name in juju-exec juju-run; do ln -s /var/lib/juju/tools/client "$1/usr/local/bin/$name"; done
grep -q ^ubuntu: "$1/etc/passwd" || chroot "$1" useradd --create-home --shell /bin/bash ubuntu
: > "$1/etc/machine-id"
rm "$1/etc/hostname"
echo "127.0.0.1 localhost" > "$1/etc/hosts"
rm -rf "$1"/var/cache/apt/* "$1"/var/lib/apt/lists/*
"""


class NoImage(Exception):
    """The image cannot be made. The text says why."""


def ensure() -> Path:
    """Return the folder with `meta.tar` and `root.squashfs`. Make them if they are not there. Raises NoImage."""
    if missing := [name for name in _PROGRAMS if shutil.which(name) is None]:
        packages = "lxd lxd-client mmdebstrap squashfs-tools"
        raise NoImage(
            f"missing {', '.join(missing)} on this machine: apt-get install --no-install-recommends {packages}"
        )
    release = platform.freedesktop_os_release()["VERSION_CODENAME"]
    recipe = hashlib.sha256(f"{release} {_PACKAGES} {_CUSTOMIZE}".encode()).hexdigest()[:12]
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "localjuju"
    folder = cache / f"{release}-{recipe}"
    if not folder.exists():
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as work:
            made = Path(work) / "image"
            made.mkdir()
            _make(release, made)
            if not folder.exists():  # Another run may have been faster.
                made.rename(folder)
    return folder


def _make(release: str, folder: Path) -> None:
    tar, tree = folder / "root.tar", folder / "root"
    command = ["mmdebstrap", "--quiet", "--variant=minbase", f"--include={_PACKAGES}"]
    command += [f"--dpkgopt=path-exclude={pattern}" for pattern in _NOT_INSTALLED]
    # Without a source, mmdebstrap takes those of the machine.
    _run([*command, f"--customize-hook={_CUSTOMIZE}", release, str(tar)])
    tree.mkdir()
    _run(["tar", "-xf", str(tar), "-C", str(tree)])
    squash = ["mksquashfs", str(tree), str(folder / "root.squashfs"), "-comp", "zstd", "-Xcompression-level", "1"]
    _run([*squash, "-noappend", "-quiet", "-no-progress"])
    shutil.rmtree(tree)
    tar.unlink()
    described = folder / "metadata.yaml"
    described.write_text(f"architecture: {platform.machine()}\ncreation_date: 1\nproperties: {{release: {release}}}\n")
    _run(["tar", "-cf", str(folder / "meta.tar"), "-C", str(folder), described.name])
    described.unlink()


def _run(command: list[str]) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise NoImage(f"{command[0]} failed: {(done.stderr or done.stdout).strip()[-500:]}")
