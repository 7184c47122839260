"""Checks the C: our own files with clang-format, and these and libdqlite's patched files with the compiler's warnings.

Only this check makes errors of warnings. A user's build does not, because a later compiler may warn of more.
After a change of a patch, it first compiles libdqlite.

The check generates no code, which would take three times as long. So it misses the warnings of the later passes, such
as that of an unused static variable.
"""

from __future__ import annotations

import argparse
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from engine import recipe, toolchain
from engine.errors import BuildError

ROOT = Path(__file__).parents[1]

# libdqlite's own build has these too.
_WARNINGS = ("-Wall", "-Wextra", "-Wconversion", "-Werror")
_APPENDIX_FLAGS = (
    "--include=sqlite3.c",
    "-DSQLITE_ENABLE_MATH_FUNCTIONS",  # In a build, SQLite's `configure` adds this.
    "-Wno-sign-conversion",  # SQLite's structures mix signed and unsigned numbers.
    "-Wno-misleading-indentation",  # This check takes many seconds on so long a file.
)


def run_formatter(*options: str) -> bool:
    files = [*ROOT.glob("engine/**/*.[ch]"), *ROOT.glob("tests/**/*.[ch]")]
    return _succeeds([str(Path(sys.executable).with_name("clang-format")), *options, *map(str, files)])


def compiles_without_warnings() -> bool:
    libdqlite, dependencies = recipe.build_parts()
    # The compiler is silent about system headers, and so about the code of others.
    includes = [f"-isystem{part / folder}" for part in dependencies for folder in ("include", "lib")]
    command = [*toolchain.compiler(), *toolchain.CFLAGS, *_WARNINGS, *includes, "-fsyntax-only"]
    patches = "".join(patch.read_text() for patch in ROOT.glob("engine/patches/*.patch"))
    patched = {libdqlite / name for name in re.findall(r"^\+\+\+ b/(\S+\.c)$", patches, re.MULTILINE)}
    commands = [[*command, *recipe.SQLITE_FLAGS, *_APPENDIX_FLAGS, str(ROOT / "engine/sqlite_appendix.c")]]
    flags = [*recipe.libdqlite_flags([]), f"-I{libdqlite}"]
    commands += [[*command, *flags, *recipe.OWN_FLAGS, str(file)] for file in sorted(ROOT.glob("engine/src/*.c"))]
    commands += [[*command, *flags, str(file)] for file in sorted(patched)]
    with ThreadPoolExecutor(4) as pool:
        return all(list(pool.map(_succeeds, commands)))


def _succeeds(command: list[str]) -> bool:
    return subprocess.run(command, check=False).returncode == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--format", action="store_true", help="check nothing; rewrite our own files with clang-format")
    if parser.parse_args().format:
        sys.exit(not run_formatter("-i"))
    is_clean = run_formatter("--dry-run", "--Werror")
    try:
        sys.exit(not (compiles_without_warnings() and is_clean))
    except BuildError as problem:
        sys.exit(f"engine: {problem}")


if __name__ == "__main__":
    main()
