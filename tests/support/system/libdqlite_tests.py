"""Builds libdqlite's own tests against the engine's objects, and runs them."""

from __future__ import annotations

import dataclasses
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

from engine import cache, download, recipe, sources, toolchain

TESTS = dataclasses.replace(
    sources.LIBDQLITE, folders=("test/",), checksum="20ef9d94803a012fea2fe0935de81a488c729614aedde56f9fe0a71dad634031"
)
# The test programs in libdqlite's Makefile.am, and their source files under test/.
PROGRAMS = {
    "unit": r"unit/.*|test_.*",
    "integration": r"integration/.*",
    "raft-core-unit": r"raft/unit/(?!.*_uv).*",
    "raft-core-integration": r"raft/integration/(?!.*_uv).*",
    "raft-core-fuzzy": r"raft/fuzzy/.*",
    "raft-uv-unit": r"raft/unit/.*_uv.*",
    "raft-uv-integration": r"raft/integration/.*_uv.*",
}
_SHARED = r"(raft/)?lib/.*"
_FLAGS = ("-O0", "-U_FORTIFY_SOURCE", "-w", "-DHAVE_EXECINFO_H", "-DMUNIT_TEST_NAME_LEN=60")
_RESULT = re.compile(r"\[ (OK|SKIP|TODO|FAIL|ERROR) *\]")
_TRACE_RECORD = re.compile(r"\t \d+ \d+ .*\n")


@dataclasses.dataclass(frozen=True)
class Result:
    """`outcome` is "passed", "skipped" or "failed". A test fails if it fails with any of its parameters."""

    outcome: str
    output: str


def build(program: str) -> Path:
    """Return the program's file in the cache."""
    libdqlite, dependencies = recipe.build_parts()
    flags = [*recipe.libdqlite_flags(dependencies), *_FLAGS]
    objects = [file for part in (libdqlite, *dependencies) for file in sorted(part.glob("*.o"))]

    def compile_files(pattern: str, target: Path, *more: str) -> list[Path]:
        source = shutil.copytree(libdqlite, target / "source", ignore=shutil.ignore_patterns("*.o"))
        for name, content in tests.items():
            (source / name).parent.mkdir(parents=True, exist_ok=True)
            (source / name).write_bytes(content)
        names = [name for name in tests if name.endswith(".c") and re.fullmatch(pattern, name.removeprefix("test/"))]
        toolchain.compile_objects(source, [*names, *more], flags, target)
        shutil.rmtree(source)
        return sorted(target.glob("*.o"))

    def make_shared(target: Path) -> None:
        # From an archive, a program links only the files that it uses. Some of them override C library functions.
        toolchain.run(target, "ar", "rcs", "shared.a", *compile_files(_SHARED, target, "src/raft/fixture.c"))

    def make_program(target: Path) -> None:
        linked = [*compile_files(PROGRAMS[program], target), *objects, shared / "shared.a"]
        toolchain.run(target, *toolchain.compiler(), "-pthread", "-o", program, *linked, "-lm", "-ldl")

    with cache.lock():
        tests = download.obtain(TESTS, cache.folder())
        inputs = TESTS.checksum, objects, flags
        shared = cache.fill(cache.entry("libdqlite-tests", inputs), make_shared)
        return cache.fill(cache.entry("libdqlite-tests", inputs, PROGRAMS[program]), make_program) / program


def names(program: Path) -> list[str]:
    return subprocess.run([program, "--list"], capture_output=True, text=True, check=True).stdout.split()


def run(program: Path, name: str, folder: Path, seconds: float) -> Result:
    """Run one test, and kill it after `seconds`. `folder` is for its files."""
    output = _output_of([program, "--color", "never", name], folder, seconds)
    # A name also selects every test that has it as a prefix.
    _, *parts = re.split(rf"(?m)^({re.escape(name)}[^\s\[]*)", output)
    return _result(dict(zip(parts[::2], parts[1::2], strict=True)).get(name, f"it has not run:\n{output}"))


def _output_of(command: list[str | Path], folder: Path, seconds: float) -> str:
    """Run a command and return its output. The test runs in a child of the program, so both must be killed."""
    environment = {"TMPDIR": str(folder), "SKIP_STRESS": "1"} | dict(os.environ)
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "start_new_session": True}
    with subprocess.Popen(command, cwd=folder, env=environment, **options) as process:
        try:
            return process.communicate(timeout=seconds)[0].decode(errors="replace")
        except BaseException as error:
            os.killpg(process.pid, signal.SIGKILL)
            if not isinstance(error, subprocess.TimeoutExpired):
                raise
            return f"{process.communicate()[0].decode(errors='replace')}\n[ ERROR ] no end after {seconds} s"


def _result(output: str) -> Result:
    words = set(_RESULT.findall(output))
    outcome = "failed" if not words or words & {"FAIL", "ERROR"} else "passed" if "OK" in words else "skipped"
    return Result(outcome, _TRACE_RECORD.sub("", output).strip())
