"""Lays out the library's sdist, with the engine's recipe and its source archives, so that pip downloads no source."""

from __future__ import annotations

import io
import shutil
import tarfile
from pathlib import Path

from engine import cache, download, recipe, sources

_ROOT = Path(__file__).parents[1]


def assemble(target: Path) -> None:
    """Create the folder `target` as a project that needs no checkout. Raises Unavailable, which names each source."""
    built = shutil.ignore_patterns("__pycache__", ".*", f"{recipe.LIBRARY}*")
    for folder in ("lib/dbaccessor", "engine", "engine/licenses"):
        shutil.copytree(_ROOT / folder, target / Path(folder).name, ignore=built)
    shutil.copy(_ROOT / "LICENSE", target)
    project = (_ROOT / "lib/pyproject.toml").read_bytes()
    (target / "pyproject.toml").write_bytes(project.replace(b"../engine", b"engine"))

    archives = target / download.BUNDLED.relative_to(_ROOT)
    archives.mkdir(exist_ok=True)
    with cache.lock():
        for source, files in download.obtain_all(sources.ALL, cache.folder()).items():
            if source.folders:  # The other files of these archives are not verified, and some have other licences.
                _pack(files, archives / source.archive_name)
            else:
                shutil.copy(cache.folder() / source.archive_name, archives)


def _pack(files: sources.Files, target: Path) -> None:
    with tarfile.open(target, "w") as archive:
        for name, content in sorted(files.items()):
            entry = tarfile.TarInfo(f"{target.stem}/{name}")
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
