"""hactl in the network of another process, for `clusters.outsider`: `-m programs.visiting_hactl PID WORDS…`."""

from __future__ import annotations

import sys
from pathlib import Path

from controller import cli
from system import network_of

if __name__ == "__main__":
    network_of.join(Path("/proc", sys.argv.pop(1)))
    cli.main()
