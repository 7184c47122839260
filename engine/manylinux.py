"""Builds the library's wheel and sdist for `scripts/wheel`. The wheel's tag names the oldest glibc on which it runs."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

from engine import fallback, recipe, sdist, sources
from engine.errors import BuildError, Unavailable

ROOT = Path(__file__).parents[1]
# Debian's packages of libraries that a machine's libdqlite may bring into the wheel, and that licenses/ lacks.
_OTHER_PACKAGES = ("libatomic1", "libxxhash0")


def build_wheel(scratch: Path) -> tuple[Path, bool]:
    """Return the wheel, and whether it has the engine."""
    environment = dict(os.environ)
    notices = []
    given = os.environ.get("HA_CONTROLLER_LIBDQLITE")
    try:
        if given:
            raise Unavailable("HA_CONTROLLER_LIBDQLITE is set")
        library = recipe.build()
    except Unavailable as reason:
        # SQLite has no fallback here: the wheel may be installed over data that needs the pinned version.
        sqlite = recipe.build_shared_sqlite()
        library = _find_libdqlite(given, reason)
        print(f"wheel: using the unpatched {library} instead of the engine, because {reason}", file=sys.stderr)
        # auditwheel copies the libraries that the linker would find.
        search = filter(None, (str(sqlite.parent), os.environ.get("LD_LIBRARY_PATH")))
        environment["LD_LIBRARY_PATH"] = os.pathsep.join(search)
        notices = [Path("/usr/share/doc", package, "copyright") for package in _OTHER_PACKAGES]
    environment[recipe.WHEEL_LIBRARY_VARIABLE] = str(library)

    _run(environment, "hatchling", "build", "--target", "wheel", "--directory", scratch)
    (plain,) = scratch.glob("*.whl")
    with zipfile.ZipFile(plain, "a") as archive:  # auditwheel writes the wheel's RECORD again.
        for notice in filter(Path.exists, notices):
            archive.write(notice, f"dbaccessor.libs/{notice.parent.name}.copyright")
    _run(environment, "auditwheel", "repair", "--wheel-dir", scratch / "out", plain)
    (repaired,) = (scratch / "out").iterdir()
    _check_sqlite(repaired, scratch / "unpacked")
    return repaired, recipe.is_installed(scratch / "unpacked")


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


def _find_libdqlite(given: str | None, reason: Unavailable) -> Path:
    name = given or recipe.LIBRARY
    min_version = fallback.MIN_NAMED_VERSION if given else fallback.MIN_VERSION
    if not fallback.is_usable(name, min_version):
        raise BuildError(
            f"{reason}, and {name} is missing or older than {min_version}:"
            " run `scripts/setup --system-libdqlite` to install it"
        )
    if not fallback.is_usable(name):
        print(f"wheel: {name} is older than {fallback.MIN_VERSION} and can corrupt stored data", file=sys.stderr)
    if "/" in name:
        return Path(name).resolve()
    return Path(re.findall(r"/.*libdqlite\.so\S*", Path("/proc/self/maps").read_text())[0])


def _check_sqlite(wheel: Path, folder: Path) -> None:
    """Raise unless the wheel loads the pinned SQLite. A search path inside libdqlite could name another one."""
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(folder)
    ask = "import ctypes, sys; print(ctypes.CDLL(sys.argv[1]).sqlite3_libversion_number())"
    number = int(subprocess.check_output([sys.executable, "-c", ask, folder / recipe.PACKAGE_PATH]))
    found = f"{number // 1_000_000}.{number // 1000 % 1000}.{number % 1000}"
    if found != sources.SQLITE.version:
        raise BuildError(f"libdqlite loads SQLite {found} instead of {sources.SQLITE}: link it to SQLite dynamically")


def _build_both(scratch: Path) -> None:
    """Only the wheel's path goes to standard output, for `pip install "$(scripts/wheel)"`."""
    wheel, has_engine = build_wheel(scratch)
    try:
        if not has_engine:
            raise Unavailable("the engine was not built")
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
