"""Builds the container image: the machine's Debian or Ubuntu release with systemd and Python, but no charm.

On Debian 12, whose Python is too old for the charm, the image is Debian 13.

A build takes about a minute. The result is kept in the user's cache, keyed by the recipe.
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

# localjuju connects the network from outside. As on a real machine, no service may start before the interface exists.
_WAIT_FOR_NETWORK_UNIT = """[Unit]
Description=Wait for the network card
DefaultDependencies=no
Before=sysinit.target
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'until ip address show dev eth0 scope global | grep -q inet; do sleep 0.02; done'
"""
_CUSTOMIZE = f"""set -e
cat > "$1/etc/systemd/system/card.service" <<'UNIT'
{_WAIT_FOR_NETWORK_UNIT}UNIT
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
    """The image cannot be built. The message explains why."""


def ensure() -> Path:
    """Return the directory with `meta.tar` and `root.squashfs`, building them if necessary. Raises NoImage."""
    if missing := [name for name in _PROGRAMS if shutil.which(name) is None]:
        packages = "lxd lxd-client mmdebstrap squashfs-tools"
        raise NoImage(
            f"missing {', '.join(missing)} on this machine: apt-get install --no-install-recommends {packages}"
        )
    release = platform.freedesktop_os_release()["VERSION_CODENAME"]
    if release == "bookworm":
        release = "trixie"
    recipe = hashlib.sha256(f"{release} {_PACKAGES} {_CUSTOMIZE}".encode()).hexdigest()[:12]
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "localjuju"
    folder = cache / f"{release}-{recipe}"
    if not folder.exists():
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as work:
            build_dir = Path(work) / "image"
            build_dir.mkdir()
            _build(release, build_dir)
            if not folder.exists():  # Another run may have been faster.
                build_dir.rename(folder)
    return folder


def _build(release: str, folder: Path) -> None:
    tar, tree = folder / "root.tar", folder / "root"
    command = ["mmdebstrap", "--quiet", "--variant=minbase", f"--include={_PACKAGES}"]
    command += [f"--dpkgopt=path-exclude={pattern}" for pattern in _NOT_INSTALLED]
    # No mirror is specified, so mmdebstrap uses the machine's package sources.
    _run([*command, f"--customize-hook={_CUSTOMIZE}", release, str(tar)])
    tree.mkdir()
    _run(["tar", "-xf", str(tar), "-C", str(tree)])
    squash = ["mksquashfs", str(tree), str(folder / "root.squashfs"), "-comp", "zstd", "-Xcompression-level", "1"]
    _run([*squash, "-noappend", "-quiet", "-no-progress"])
    shutil.rmtree(tree)
    tar.unlink()
    metadata_file = folder / "metadata.yaml"
    metadata_file.write_text(
        f"architecture: {platform.machine()}\ncreation_date: 1\nproperties: {{release: {release}}}\n"
    )
    _run(["tar", "-cf", str(folder / "meta.tar"), "-C", str(folder), metadata_file.name])
    metadata_file.unlink()


def _run(command: list[str]) -> None:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        raise NoImage(f"{command[0]} failed: {(result.stderr or result.stdout).strip()[-500:]}")
