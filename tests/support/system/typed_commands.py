"""Types the commands of a how-to page, word for word, in a shell that finds localjuju as `juju`."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

from localjuju.client import Client

ROOT = Path(__file__).parents[3]
_BLOCK = re.compile(r"^```\w*\n(.*?)^```$", re.DOTALL | re.MULTILINE)


def commands(page: str, heading: str, number: int = 0) -> list[str]:
    """Return the lines of the block with this number below a heading of docs/how-to/<page>.md."""
    _, found, section = (ROOT / "docs" / "how-to" / f"{page}.md").read_text().partition(f"\n## {heading}\n")
    assert found, f"{page}.md has no heading {heading!r}"
    return _BLOCK.findall(section.partition("\n## ")[0])[number].splitlines()


class Terminal:
    """A shell in an empty folder. Commands may take files from there, and leave some."""

    def __init__(self, client: Client, folder: Path) -> None:
        self._folder = folder / "terminal"
        self._folder.mkdir()
        program = folder / "bin" / "juju"
        program.parent.mkdir()
        program.write_text(f'#!/bin/sh\nexec {sys.executable} -m localjuju.juju_command "$@"\n')
        program.chmod(0o755)
        self._environment = {
            **{key: value for key, value in os.environ.items() if not key.startswith("JUJU_")},
            "PATH": f"{program.parent}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "LOCALJUJU_HOME": str(client.home.path),
        }

    def add_ssh_key(self) -> None:
        """Make a key, and add it to the model. Juju 4.0 needs one for `juju ssh` and `juju scp`."""
        self.type("ssh-keygen -q -t ed25519 -N '' -C mine -f ../key", 'juju add-ssh-key "$(cat ../key.pub)"')

    def type(self, *lines: str) -> str:
        """Type each line after the one before has succeeded. Return what all of them print."""
        printed = ""
        for line in lines:
            done = subprocess.run(
                ["bash", "-c", line],
                cwd=self._folder,
                env=self._environment,
                capture_output=True,
                text=True,
                timeout=120,
                check=False,
            )
            assert done.returncode == 0, f"{line}\n{done.stdout}{done.stderr}"
            printed += done.stdout
        return printed
