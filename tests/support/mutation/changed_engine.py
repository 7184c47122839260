"""Builds the engine with a known-bad change in one of our own C files."""

from __future__ import annotations

import tempfile
from pathlib import Path

from engine import recipe, toolchain

from mutation.change import Change


def build(change: Change) -> bytes:
    """Return the changed library. Raises BuildError."""
    libdqlite, dependencies = recipe.build_parts()
    original = libdqlite / "dbaccessor" / change.where.removeprefix("engine/")
    objects = [file for part in (*dependencies, libdqlite) for file in part.glob("*.o")]
    objects.remove(libdqlite / f"dbaccessor-src-{original.name}.o")
    flags = [*recipe.libdqlite_flags(dependencies), *recipe.OWN_FLAGS, f"-I{libdqlite}", f"-I{original.parent}"]
    with tempfile.TemporaryDirectory(prefix="mutation-") as name:
        folder = Path(name)
        (folder / original.name).write_text(original.read_text().replace(change.old, change.instead))
        toolchain.compile_objects(folder, [original.name], flags, folder)
        toolchain.link(folder / recipe.LIBRARY, [*objects, *folder.glob("*.o")], "-Wl,-Bsymbolic")
        return (folder / recipe.LIBRARY).read_bytes()
