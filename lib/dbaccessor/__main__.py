"""`python -m dbaccessor` is the command `dbaccessor`."""

import sys

from dbaccessor.cli.entry_point import main

if __name__ == "__main__":
    sys.exit(main())
