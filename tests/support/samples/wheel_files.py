"""Builds wheels of the example worker in the manual, and of broken variants of it."""

from __future__ import annotations

import re
import tomllib
import zipfile
from pathlib import Path

_PAGE = Path(__file__).parents[3] / "docs" / "how-to" / "write-a-manifold.md"
RELEASED_PAGE = Path(__file__).parents[2] / "golden" / "released-docs" / "write-a-manifold.md"
_RUN = "    async def run(self) -> None:\n"
_PLUGIN = """
import asyncio, os, pathlib, sys
from controller.engine import Manifold
from controller.leases import is_responsible, responsibility
from controller.node import Databases
from dbaccessor import schema

class Worker:
    def __init__(self, get):
        self.inputs = responsibility(get, "is-primary-controller"), get("domain-schema", Databases)

    async def run(self):
        held, databases = self.inputs
        {statements}
        await asyncio.Event().wait()

def manifolds():
    return {{"{name}": is_responsible("is-primary-controller")(Manifold(Worker, ("domain-schema",)))}}
"""


def census(
    folder: Path, version: str = "1", *, at_import: str = "", at_start: str = "", page_file: Path = _PAGE
) -> Path:
    """Build the example's wheel. `at_import` and `at_start` are statements that its module or worker runs first."""
    page = page_file.read_text()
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
    """Build a wheel. `fields` are additional lines for METADATA."""
    path = folder / f"{name}-{version}-py3-none-any.whl"
    metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{fields}"
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as packed:
        for file, content in {f"{name}-{version}.dist-info/METADATA": metadata, **files}.items():
            packed.writestr(file, content)
    return path


def plugin(folder: Path, name: str, version: str, *statements: str, fields: str = "") -> Path:
    """Build a wheel with one cluster worker, which runs the statements (with `held` and `databases`) and then waits."""
    files = {
        f"{name}.py": _PLUGIN.format(name=name, statements="\n        ".join(statements)),
        f"{name}-{version}.dist-info/entry_points.txt": f"[ha_controller.manifolds]\n{name} = {name}:manifolds\n",
    }
    return wheel(folder, name, version, files, fields)
