"""The plugin packages in this process, and on which wheels the code of each depends."""

from __future__ import annotations

import email.parser
import re
from collections.abc import Iterable
from importlib import metadata
from pathlib import Path

from packaging.utils import canonicalize_name

from controller.plugins import loader


def dependencies(folder: Path | None) -> dict[str, set[str]]:
    """Return for each plugin package among these unpacked wheels the names of the wheels that it may use, and its own.

    Wheels need not declare what they import. So every package may use a library that no package asks for.
    """
    found: dict[str, set[str]] = {}
    used: dict[str, list[str]] = {}
    for file in folder.glob("*.dist-info/METADATA") if folder else ():
        fields = email.parser.HeaderParser().parsestr(file.read_text("utf-8-sig", "replace"))
        name: str = canonicalize_name(fields.get("Name", "").strip())
        lines = fields.get_all("Requires-Dist", [])
        found[name] = {canonicalize_name(re.split(r"[^\w.-]", line.strip())[0]) for line in lines}
        if any(point.group in loader.GROUPS for point in metadata.PathDistribution(file.parent).entry_points):
            used[name] = [name]
    for names in used.values():
        for name in names:  # It grows.
            names.extend(found.get(name, set()).difference(names))
    unasked = set(found).difference(*used.values())
    return {name: {*names, *unasked} for name, names in used.items()}


def places(points: Iterable[metadata.EntryPoint]) -> dict[str, str]:
    """Return the beginnings of the file names of these plugins' modules, each with its package."""
    return {
        f"{point.dist.locate_file(re.split('[.:]', point.value)[0].strip())}{end}": loader.package_of(point)
        for point in points
        for end in ("/", ".py")
        if point.dist is not None
    }
