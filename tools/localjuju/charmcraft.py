"""A replacement for `charmcraft pack` in tests. The packed charm only works with localjuju on this machine.

The charm bundles no packages. It uses those of the environment that localjuju runs in.
"""

from __future__ import annotations

import sys
import tempfile
import zipfile
from pathlib import Path

from localjuju import charm_files


def pack(project: Path, target: Path) -> Path:
    """Pack a source tree into the `target` directory and return the path of the .charm file. Raises BadCharm."""
    with tempfile.TemporaryDirectory() as folder:
        tree = Path(folder) / "charm"
        charm = charm_files.stage(project, tree, 0)
        file = target / f"{charm.name}_localjuju.charm"
        with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
            for path in sorted(tree.rglob("*")):
                entry = zipfile.ZipInfo(str(path.relative_to(tree)))
                entry.external_attr = path.lstat().st_mode << 16
                if path.is_symlink():
                    archive.writestr(entry, str(path.readlink()))
                elif path.is_file():
                    archive.writestr(entry, path.read_bytes())
    return file


def main() -> int:
    if sys.argv[1:2] != ["pack"]:
        print("ERROR localjuju only emulates `charmcraft pack`", file=sys.stderr)
        return 1
    try:
        print(f"Packed {pack(Path.cwd(), Path.cwd()).name}", file=sys.stderr)
    except charm_files.BadCharm as error:
        print(f"ERROR {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
