"""Runs the import check for a controllerd that has not restarted yet since a refresh replaced its files."""

import sys

from controller.plugins import import_check

if __name__ == "__main__":
    import_check.main(sys.argv[1])
