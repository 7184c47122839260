"""Makes wheels of the worker in the manual, and of broken versions of it."""

from __future__ import annotations

import re
import tomllib
import zipfile
from pathlib import Path

_PAGE = Path(__file__).parents[2] / "docs" / "how-to" / "write-a-manifold.md"
_RUN = "    async def run(self) -> None:\n"


def census(folder: Path, version: str = "1", *, at_import: str = "", at_start: str = "") -> Path:
    """`at_import` and `at_start` are statements that the module or the worker runs first."""
    page = _PAGE.read_text()
    program = re.findall(r"```python\n(.*?)```", page, re.DOTALL)[0]
    project = tomllib.loads(re.findall(r"```toml\n(.*?)```", page, re.DOTALL)[0])["project"]
    ((group, points),) = project["entry-points"].items()
    assert program.count(_RUN) == 1
    files = {
        "census.py": program.replace(_RUN, f"{_RUN}        {at_start}\n") + f"{at_import}\n",
        f"census-{version}.dist-info/entry_points.txt": f"[{group}]\ncensus = {points['census']}\n",
    }
    return wheel(folder, "census", version, files)


def wheel(folder: Path, name: str, version: str, files: dict[str, str | bytes], fields: str = "") -> Path:
    """`fields` are further lines of METADATA."""
    path = folder / f"{name}-{version}-py3-none-any.whl"
    metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{fields}"
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as packed:
        for file, content in {f"{name}-{version}.dist-info/METADATA": metadata, **files}.items():
            packed.writestr(file, content)
    return path
