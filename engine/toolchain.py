"""Runs the machine's C compiler and make."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from engine.errors import BuildError, Unavailable

CFLAGS = (
    "-O2",
    "-fPIC",
    "-fno-semantic-interposition",
    "-fno-strict-aliasing",
    "-fstack-protector-strong",
    "-U_FORTIFY_SOURCE",
    "-D_FORTIFY_SOURCE=2",
    "-D_FILE_OFFSET_BITS=64",
    "-D_GNU_SOURCE",
)
# The rest of the environment stays out, because CFLAGS or MAKEFLAGS would build another engine than the tested one.
_PASSED_VARIABLES = ("CC", "HOME", "LD_LIBRARY_PATH", "PATH", "TMPDIR")
_COMMAND_SECONDS = 3600


def compiler() -> list[str]:
    return shlex.split(os.environ.get("CC") or "cc")


def check() -> None:
    """Raise Unavailable unless there is a compiler with the headers that libdqlite needs, and make."""
    probe = b"#include <threads.h>\n#include <linux/aio_abi.h>\n"
    try:
        subprocess.run([*compiler(), "-E", "-"], input=probe, capture_output=True, check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        if chosen := os.environ.get("CC"):
            raise Unavailable(f"no C compiler with Linux headers was found at CC={chosen}") from error
        raise Unavailable("no C compiler with Linux headers was found (install build-essential)") from error
    if shutil.which("make") is None:
        raise Unavailable("make is missing (install build-essential)")


def sanitizer_runtime() -> Path:
    """Return AddressSanitizer's library, which a process must preload to use an engine that was built with it."""
    command = [*compiler(), "-print-file-name=libasan.so"]
    found = Path(subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip())
    if not found.is_absolute():
        raise Unavailable("the C compiler has no libasan.so: use gcc (package build-essential)")
    return found.resolve()


def run(folder: Path, *command: str | Path) -> None:
    """Run a command in silence. Raises BuildError with the end of its output."""
    environment = {name: os.environ[name] for name in _PASSED_VARIABLES if os.environ.get(name)}
    try:
        subprocess.run(
            command,
            cwd=folder,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=_COMMAND_SECONDS,
            check=True,
        )
    except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
        raise BuildError(f"{command[0]} failed:\n{(error.output or b'').decode(errors='replace')[-3000:]}") from error


def compile_objects(folder: Path, names: Iterable[str], flags: Iterable[str], target: Path) -> None:
    """Compile these C files of `folder` into the folder `target`, on all cores."""
    command = [*compiler(), *CFLAGS, *flags, "-c"]

    def compile_object(name: str) -> None:
        run(folder, *command, name, "-o", target / f"{name.replace('/', '-')}.o")

    with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        list(pool.map(compile_object, names))


def link(target: Path, objects: Iterable[Path], *flags: str) -> None:
    options = ("-shared", "-pthread", f"-Wl,-soname,{target.name}", "-Wl,-z,defs,-z,relro,-z,now", *flags)
    run(target.parent, *compiler(), *options, "-o", target, *objects, "-lm", "-ldl")
