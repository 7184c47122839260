"""Fails the engine's small allocations, which a resource limit only does by chance."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path


class FailingMalloc:
    """Controls the processes that run with `environment`. Its files are in `folder`."""

    def __init__(self, folder: Path) -> None:
        library = folder / "failing_malloc.so"
        source = Path(__file__).with_suffix(".c")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
        self._flag = folder / "failing_malloc.flag"
        self._flag.write_bytes(b"0")
        self.environment = {"LD_PRELOAD": str(library), "FAILING_MALLOC": str(self._flag)}

    @contextlib.contextmanager
    def failing(self) -> Iterator[None]:
        with self._flag.open("r+b", buffering=0) as flag:
            flag.write(b"1")
            try:
                yield
            finally:
                flag.seek(0)
                flag.write(b"0")
