"""The program of a file, run as `python FILE ARGUMENTS…` does: for those that embed our library (preloaded.py)."""

from __future__ import annotations

import runpy
import sys

import dbaccessor.accessor
import dbaccessor.ownconf  # noqa: F401

if __name__ == "__main__":
    del sys.argv[0]
    runpy.run_path(sys.argv[0], run_name="__main__")
