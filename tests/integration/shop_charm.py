"""Builds the charm of docs/examples/shop without charmcraft. This needs a package index, but no compiler.

For tests that run without an index: `python tests/integration/shop_charm.py CHARM FOLDER` prints a SHOP_CHARM_PATH.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[2]
EXAMPLE = ROOT / "docs" / "examples" / "shop"
_FROM_THE_CONTROLLER = ("dispatch", "manifest.yaml", "venv/pyvenv.cfg", "venv/bin/python")


def build(packed: Path, folder: Path) -> Path:
    """Build the shop charm for the same base and Python version as `packed`, the controller charm."""
    tree = folder / "shop"
    shutil.copytree(EXAMPLE, tree, ignore=shutil.ignore_patterns("lib", "secret", "*.charm", "*.whl"))
    shutil.copytree(ROOT / "lib" / "charms", tree / "lib" / "charms")
    charmcraft = yaml.safe_load((tree / "charmcraft.yaml").read_text())
    (tree / "charmcraft.yaml").unlink()
    metadata = {key: charmcraft[key] for key in ("name", "summary", "description", "requires")}
    (tree / "metadata.yaml").write_text(yaml.safe_dump(metadata))
    target = folder / "shop.charm"
    with zipfile.ZipFile(packed) as controller, zipfile.ZipFile(target, "w") as shop:
        python = next(name.split("/")[2] for name in controller.namelist() if name.startswith("venv/lib/python"))
        _install(tree, python.removeprefix("python"))
        for entry in controller.infolist():
            if entry.filename in _FROM_THE_CONTROLLER:
                shop.writestr(entry, controller.read(entry))
        for path in filter(Path.is_file, tree.rglob("*")):
            shop.write(path, path.relative_to(tree))
    return target


def _install(tree: Path, version: str) -> None:
    def pip(*arguments: str | Path) -> None:
        environment = {**os.environ, "HA_CONTROLLER_LIBDQLITE": "none"}
        subprocess.run([sys.executable, "-m", "pip", "-q", *arguments], cwd=tree, env=environment, check=True)

    pip("wheel", "--no-deps", ROOT / "lib")
    target = ("--target", f"venv/lib/python{version}/site-packages", "--python-version", version)
    pip("install", *target, "--only-binary=:all:", "--no-compile", "--no-deps", "-r", "requirements.txt")
    assert not list(tree.rglob("libdqlite.so*"))


if __name__ == "__main__":
    print(build(Path(sys.argv[1]), Path(sys.argv[2]).absolute()))
