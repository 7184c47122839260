"""Builds the library's wheel and sdist for `scripts/wheel`. The wheel's tag names the oldest glibc on which it runs."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from engine import recipe, sdist
from engine.errors import BuildError, Unavailable

ROOT = Path(__file__).parents[1]


def build_wheel(scratch: Path) -> Path:
    # SQLite has no fallback here: the wheel may be installed over data that needs the pinned version.
    environment = os.environ | {recipe.WHEEL_LIBRARY_VARIABLE: str(recipe.build())}

    _run(environment, "hatchling", "build", "--target", "wheel", "--directory", scratch)
    (plain,) = scratch.glob("*.whl")
    _run(environment, "auditwheel", "repair", "--wheel-dir", scratch / "out", plain)
    (repaired,) = (scratch / "out").iterdir()
    return repaired


def build_sdist(scratch: Path) -> Path:
    """Raises Unavailable if a source cannot be had."""
    sdist.assemble(scratch / "sdist")
    _run(dict(os.environ), "hatchling", "build", "--target", "sdist", "--directory", scratch, folder=scratch / "sdist")
    (built,) = scratch.glob("*.tar.gz")
    return built


def _run(environment: dict[str, str], *command: str | Path, folder: Path = ROOT / "lib") -> None:
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BuildError(f"{command[0]} failed:\n{done.stdout}{done.stderr}")


def _build_both(scratch: Path) -> None:
    """Only the wheel's path goes to standard output, for `pip install "$(scripts/wheel)"`."""
    wheel = build_wheel(scratch)
    try:
        print(f"wheel: the sdist is {shutil.copy(build_sdist(scratch), ROOT / 'build')}", file=sys.stderr)
    except Unavailable as reason:
        print(f"wheel: no sdist was built, because {reason}", file=sys.stderr)
    print(shutil.copy(wheel, ROOT / "build"))


if __name__ == "__main__":
    try:
        with tempfile.TemporaryDirectory() as name:
            _build_both(Path(name))
    except (BuildError, OSError) as error:
        sys.exit(f"wheel: {error}")
