"""Assembles the tree that charmcraft would pack, from this checkout, its .venv and its engine.

scripts/pack calls this when charmcraft is not available. Differences from a real .charm are reported on stderr and in
the manifest. The binaries come from this machine, so the file is only for local testing, not for publication.
"""

from __future__ import annotations

import importlib.metadata
import platform
import re
import shutil
import stat
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

import yaml

ENGINE = "lib/dbaccessor/dqlite/libdqlite.so.0"
FOLDERS = ("src", "lib/charms", "lib/controller", "lib/dbaccessor", "engine/licenses")
FILES = ("metadata.yaml", "config.yaml", "actions.yaml", "LICENSE", "README.md", "icon.svg")
NOT_PACKED = shutil.ignore_patterns("__pycache__", "*.egg-info", "*.pyc")
OTHER_SERVICES = re.compile(r"(botocore|boto3)/data/(?!s3/)[^/]+/")  # As in charmcraft.yaml.
# A copy of charmcraft 4's dispatch script, so that the charm starts the same way as a packed one.
DISPATCH = """\
#!/bin/sh
dispatch_path="$(dirname $(realpath $0))"
venv_bin_path="${dispatch_path}/venv/bin"
python_path="${venv_bin_path}/python"
if [ ! -e "${python_path}" ]; then
    mkdir -p "${venv_bin_path}"
    ln -s $(which python3) "${python_path}"
fi

# Add charm lib and source directories to PYTHONPATH so the charm can import
# libraries and its own modules as expected.
export PYTHONPATH="${dispatch_path}/lib:${dispatch_path}/src"

# Add the charm's lib and usr/lib directories to LD_LIBRARY_PATH, allowing
# staged packages to be discovered by the dynamic linker.
export LD_LIBRARY_PATH="${dispatch_path}/usr/lib:${dispatch_path}/lib:${dispatch_path}/usr/lib/$(uname -m)-linux-gnu"

exec "${python_path}" "${dispatch_path}/src/charm.py"
"""


class CannotAssemble(Exception):
    """A prerequisite is missing. The message is one sentence that names it."""


def main(root: Path) -> Path:
    """Assemble the charm from the checkout at `root`, and return the path of the file."""
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
    target = root / "build" / f"ha-controller_{architecture}_assembled.charm"
    target.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=target.parent, prefix=".tree-") as folder:
        tree, packed = Path(folder) / "charm", Path(folder) / target.name
        tree.mkdir()
        notes = [
            *copy_charm(root, tree),
            *copy_packages(root / "requirements.txt", tree / "venv"),
        ]
        write_manifest(tree, architecture, notes)
        pack(tree, packed)
        if not target.exists() or target.read_bytes() != packed.read_bytes():
            packed.rename(target)
    for note in notes:
        print(f"pack: {note}", file=sys.stderr)
    return target


def copy_charm(root: Path, tree: Path) -> list[str]:
    if not (root / ENGINE).exists():
        raise CannotAssemble("the engine has not been built: run scripts/setup")
    for name in FOLDERS:
        shutil.copytree(root / name, tree / name, ignore=NOT_PACKED)
    for name in FILES:
        shutil.copyfile(root / name, tree / name)
    (tree / "dispatch").write_text(DISPATCH)
    (tree / "dispatch").chmod(0o755)
    (tree / "src" / "charm.py").chmod(0o755)
    return ["assembled by scripts/pack, not by charmcraft: for testing on this machine only; do not publish it"]


def copy_packages(requirements: Path, venv: Path) -> list[str]:
    """Copy the pinned packages from the current environment, as installed. Return notes on anything unusual."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", str(venv)], check=True)
    version = f"{sys.version_info.major}.{sys.version_info.minor}"
    packages = venv / "lib" / f"python{version}" / "site-packages"
    for name, pinned_version in frozen(requirements):
        try:
            distribution = importlib.metadata.distribution(name)
        except importlib.metadata.PackageNotFoundError as error:
            raise CannotAssemble(f"{name} is not installed: run scripts/setup") from error
        if distribution.version != pinned_version:
            raise CannotAssemble(
                f"{name} is at version {distribution.version} instead of {pinned_version}: run scripts/setup"
            )
        for file in distribution.files or ():
            # Entry points are written for this checkout's environment; the charm needs none of them.
            if file.parts[0] == ".." or "__pycache__" in file.parts or OTHER_SERVICES.match(str(file)):
                continue
            copy = packages / file
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(distribution.locate_file(file), copy)
    # Like charmcraft, ship no interpreter: dispatch links to the machine's own.
    shutil.rmtree(venv / "bin")
    (venv / "lib64").unlink(missing_ok=True)
    (venv / "bin").mkdir()
    (venv / "pyvenv.cfg").write_text(f"home = /usr/bin\ninclude-system-site-packages = false\nversion = {version}\n")
    if version == system_python():
        return []
    interpreter = Path(sys.base_prefix) / "bin" / f"python{version}"
    (venv / "bin" / "python").symlink_to(interpreter)
    return [
        f"the packages are for Python {version}, which is not this machine's default version: linked to {interpreter}"
    ]


def frozen(requirements: Path) -> list[tuple[str, str]]:
    pinned = []
    for line in requirements.read_text().splitlines():
        text = line.partition("#")[0].partition(";")[0].strip().rstrip("\\").strip()
        if not text or text.startswith("-"):
            continue
        match = re.fullmatch(r"([A-Za-z0-9._-]+)(?:\[[^]]*\])?==(\S+)", text)
        if match is None:
            raise CannotAssemble(f"{requirements.name}: {text!r} is not pinned to an exact version")
        pinned.append((match[1], match[2]))
    return pinned


def system_python() -> str:
    """Return the version of the python3 that a hook would find, or "" if there is none."""
    python = shutil.which("python3", path="/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
    if python is None:
        return ""
    probe = "import sys; print('%d.%d' % sys.version_info[:2])"
    return subprocess.run([python, "-c", probe], check=True, capture_output=True, text=True).stdout.strip()


def write_manifest(tree: Path, architecture: str, notes: list[str]) -> None:
    system = platform.freedesktop_os_release()
    manifest = {
        "analysis": {"attributes": []},
        "bases": [{"name": system["ID"], "channel": system.get("VERSION_ID", ""), "architectures": [architecture]}],
        "assembled-by": "scripts/pack",
        "assembled-notes": notes,
    }
    (tree / "manifest.yaml").write_text(yaml.safe_dump(manifest, sort_keys=True))


def pack(tree: Path, target: Path) -> None:
    """Write the tree as a reproducible zip file, preserving symbolic links and modes."""
    with zipfile.ZipFile(target, "w", zipfile.ZIP_DEFLATED) as archive:
        for path in sorted(p for p in tree.rglob("*") if p.is_symlink() or p.is_file()):
            entry = zipfile.ZipInfo(str(path.relative_to(tree)))
            entry.create_system = 3  # Unix: the upper half of external_attr is the mode.
            entry.compress_type = zipfile.ZIP_DEFLATED
            if path.is_symlink():
                entry.external_attr = (stat.S_IFLNK | 0o777) << 16
                archive.writestr(entry, str(path.readlink()))
            else:
                executable = path.stat().st_mode & 0o100
                entry.external_attr = (stat.S_IFREG | (0o755 if executable else 0o644)) << 16
                archive.writestr(entry, path.read_bytes())


if __name__ == "__main__":
    try:
        print(main(Path(sys.argv[1])))
    except CannotAssemble as problem:
        print(f"pack: {problem}", file=sys.stderr)
        sys.exit(1)
