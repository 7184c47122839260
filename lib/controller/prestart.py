"""What systemd runs before each start of controllerd, outside its sandbox: `python -m controller.prestart STATE_DIR`.

This module delays each start, and so imports little.
"""

from __future__ import annotations

import importlib
import sys
from pathlib import Path

from controller.unit import confinement


def store_byte_code() -> None:
    """Let Python store controllerd's byte code. The sandbox forbids that, so each start would be slow."""
    source = Path(__file__).parent / "daemon.py"
    stored = source.parent / "__pycache__" / f"daemon.{sys.implementation.cache_tag}.pyc"
    if not stored.exists() or stored.stat().st_mtime < source.stat().st_mtime:
        importlib.import_module("controller.daemon")


if __name__ == "__main__":
    confinement.adjust(Path(sys.argv[1]))
    store_byte_code()
