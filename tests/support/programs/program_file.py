"""Runs a file like `python FILE ARGUMENTS…`, so that programs that embed our library can use preloaded.py."""

from __future__ import annotations

import runpy
import sys

import dbaccessor.accessor
import dbaccessor.ownconf  # noqa: F401

if __name__ == "__main__":
    del sys.argv[0]
    runpy.run_path(sys.argv[0], run_name="__main__")
