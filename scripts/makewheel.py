"""Builds the wheel for `scripts/wheel`. The project's metadata comes from pyproject.toml."""

from __future__ import annotations

import ctypes
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import tomllib
import zipfile
from pathlib import Path

# The dependencies that dbaccessor itself imports.
NEEDED = ("cffi", "cryptography", "msgspec", "prometheus-client", "pyyaml")
# Ours, and those of libdqlite, libuv, LZ4 and SQLite.
LICENSE = "Apache-2.0 AND LGPL-3.0-only WITH LGPL-3.0-linking-exception AND MIT AND BSD-2-Clause AND blessing"
# The Debian packages of the libraries that may go into the wheel. Their licences go with them.
BUNDLED = ("libdqlite0", "libuv1", "libuv1t64", "liblz4-1", "libatomic1", "libxxhash0")
LIBDQLITE = "dbaccessor/dqlite/libdqlite.so.0"

SETUP = """\
import setuptools.command.bdist_wheel

class Binary(setuptools.Distribution):
    def has_ext_modules(self):
        return True

class Wheel(setuptools.command.bdist_wheel.bdist_wheel):
    def get_tag(self):
        return "py3", "none", {platform!r}

metadata = {metadata!r}
setuptools.setup(distclass=Binary, cmdclass={{"bdist_wheel": Wheel}}, packages=setuptools.find_packages(), **metadata)
"""


def stage(root: Path, folder: Path) -> None:
    project = tomllib.loads((root / "pyproject.toml").read_text())["project"]
    shutil.copytree(root / "lib/dbaccessor", folder / "dbaccessor", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(loaded_library(), folder / LIBDQLITE)
    shutil.copytree(root / "licenses", folder / "licenses")
    shutil.copy(root / "LICENSE", folder / "licenses")
    for package in BUNDLED:
        if (notice := Path("/usr/share/doc", package, "copyright")).exists():
            shutil.copy(notice, folder / "licenses" / f"{package}.copyright")
    dialects = project["entry-points"]["sqlalchemy.dialects"]
    metadata = {
        "name": "dbaccessor",
        "version": re.findall(r'__version__ = "(.+)"', (folder / "dbaccessor/__init__.py").read_text())[0],
        "description": "A replicated SQLite for your Python service, without a database server",
        "long_description": (folder / "dbaccessor/README.md").read_text(encoding="utf-8"),
        "long_description_content_type": "text/markdown",
        "keywords": ["sqlite", "dqlite", "raft", "replication", "high availability"],
        "classifiers": project["classifiers"],
        "license_expression": LICENSE,
        "python_requires": project["requires-python"],
        "license_files": ["licenses/*"],
        "install_requires": [text for text in project["dependencies"] if re.split("[<>=]", text)[0] in NEEDED],
        "package_data": {"": ["py.typed", "*.sql", "*.so.0"]},
        "entry_points": {
            "console_scripts": [f"dbaccessor = {project['scripts']['dbaccessor']}"],
            "sqlalchemy.dialects": [f"{name} = {target}" for name, target in dialects.items()],
        },
    }
    platform = sysconfig.get_platform().replace("-", "_")
    (folder / "setup.py").write_text(SETUP.format(platform=platform, metadata=metadata), encoding="utf-8")


def loaded_library() -> Path:
    ctypes.CDLL(os.environ.get("HA_CONTROLLER_LIBDQLITE") or "libdqlite.so.0")
    return Path(re.findall(r"/\S*libdqlite\.so\S*", Path("/proc/self/maps").read_text())[0])


def check_sqlite(wheel: Path, sqlite: Path, folder: Path) -> None:
    """Exit unless the wheel loads the SQLite in `sqlite`. A search path inside libdqlite could name another one."""
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(folder)
    ask = "import ctypes, sys; print(ctypes.CDLL(sys.argv[1]).sqlite3_libversion_number())"
    found, wanted = (
        int(subprocess.check_output([sys.executable, "-c", ask, library]))
        for library in (folder / LIBDQLITE, sqlite / "libsqlite3.so.0")
    )
    if found != wanted:
        sys.exit(f"wheel: libdqlite has brought SQLite {found}, not {wanted}: use one that links it dynamically")


def main(root: Path) -> None:
    made = subprocess.run([sys.executable, root / "scripts/makesqlite.py"], stdout=subprocess.PIPE, check=False)
    if made.returncode:
        sys.exit(1)
    sqlite = Path(os.fsdecode(made.stdout.strip()))
    # auditwheel copies the libraries that the linker would find.
    search = os.pathsep.join(filter(None, (str(sqlite), os.environ.get("LD_LIBRARY_PATH"))))
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        stage(root, folder)
        build = ["pip", "wheel", "-q", "--disable-pip-version-check", "--no-deps", "--no-build-isolation", "."]
        subprocess.run(build, cwd=folder, check=True, stdout=sys.stderr)
        (plain,) = folder.glob("*.whl")
        repair = ["auditwheel", "repair", "-w", folder / "out", plain]
        subprocess.run(repair, env=os.environ | {"LD_LIBRARY_PATH": search}, check=True, stdout=sys.stderr)
        (repaired,) = (folder / "out").iterdir()
        check_sqlite(repaired, sqlite, folder / "unpacked")
        print(shutil.copy(repaired, root / "build"))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
