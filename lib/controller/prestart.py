"""The pre-start step that systemd runs outside controllerd's sandbox: `python -m controller.prestart STATE_DIR`.

It delays every start, so it imports as little as possible.
"""

from __future__ import annotations

import importlib
import sys
from pathlib import Path

from controller.unit import confinement


def store_byte_code() -> None:
    """Have Python cache controllerd's bytecode. The sandbox prevents that, which would make every start slow."""
    source = Path(__file__).parent / "daemon.py"
    cached = source.parent / "__pycache__" / f"daemon.{sys.implementation.cache_tag}.pyc"
    if not cached.exists() or cached.stat().st_mtime < source.stat().st_mtime:
        importlib.import_module("controller.daemon")


if __name__ == "__main__":
    confinement.adjust(Path(sys.argv[1]))
    store_byte_code()
