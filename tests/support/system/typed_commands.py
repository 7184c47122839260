"""Runs the commands from a how-to page verbatim, in a shell where `juju` is localjuju."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

from localjuju.client import Client

ROOT = Path(__file__).parents[3]
_BLOCK = re.compile(r"^```\w*\n(.*?)^```$", re.DOTALL | re.MULTILINE)


def block(page: str, heading: str = "", number: int = 0) -> str:
    """Return the code block with this number below a heading, or above the first one.

    `page` is the name of a how-to, or a path relative to docs/ such as "reference/files".
    """
    section = (ROOT / "docs" / f"{page if '/' in page else f'how-to/{page}'}.md").read_text()
    if heading:
        _, found, section = section.partition(f"\n## {heading}\n")
        assert found, f"{page}.md has no heading {heading!r}"
    return _BLOCK.findall(section.partition("\n## ")[0])[number]


def commands(page: str, heading: str = "", number: int = 0) -> list[str]:
    """Return the commands of a `block`. A line that ends with a backslash is joined with the next."""
    return block(page, heading, number).replace("\\\n", "").splitlines()


class Terminal:
    """A shell in an empty directory, where commands can read and create files."""

    def __init__(self, client: Client, folder: Path) -> None:
        self._client = client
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
        """Generate a key and add it to the model. Juju 4.0 requires one for `juju ssh` and `juju scp`."""
        self.type("ssh-keygen -q -t ed25519 -N '' -C mine -f ../key", 'juju add-ssh-key "$(cat ../key.pub)"')

    def type_on(self, unit: str, *lines: str) -> str:
        """Type the lines as root on a unit's machine."""
        return self.type(*(shlex.join(self._client.on_unit(unit, ["bash", "-c", line])) for line in lines))

    def type_in_network(self, line: str, answers: str = "") -> str:
        """Type a line on a machine that can reach the units. It has this Python and its hactl, but its own logins."""
        variables = (
            f"PATH={Path(sys.executable).parent}:{os.environ['PATH']}",
            f"HA_CONTROLLER_DATA={self._folder}/logins",
        )
        words = self._client.inside(["env", "-C", str(self._folder), *variables, "bash", "-c", line])
        return self.type(shlex.join(words), answers=answers)

    def type(self, *lines: str, answers: str = "") -> str:
        """Run the lines in order, each only if the previous one succeeded, with `answers` on stdin.

        Return the output.
        """
        printed = ""
        for line in lines:
            done = subprocess.run(
                ["bash", "-c", line],
                cwd=self._folder,
                env=self._environment,
                input=answers,
                capture_output=True,
                text=True,
                timeout=120,
                check=False,
            )
            assert done.returncode == 0, f"{line}\n{done.stdout}{done.stderr}"
            printed += done.stdout
        return printed
