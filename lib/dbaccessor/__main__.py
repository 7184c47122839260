"""Runs the `dbaccessor` command as `python -m dbaccessor`."""

import sys

from dbaccessor.cli.entry_point import main

if __name__ == "__main__":
    sys.exit(main())
