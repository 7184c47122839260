"""The `juju` program."""

from __future__ import annotations

import sys

from localjuju.juju_command import dispatch


def main(words: list[str]) -> int:
    """Run one command, and return the exit status."""
    return dispatch.run(
        "juju", "usage: juju COMMAND\n\nThe subset of the Juju client that localjuju implements.", words, {}
    )


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
