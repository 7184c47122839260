"""Builds the commands to suggest after `scripts/demo --keep`. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from pathlib import Path


def program(script: Path, folder: Path, home: Path, environment: Mapping[str, str]) -> str:
    """Return the command that addresses the run in `home` from the caller's shell, whose directory is `folder`."""
    words = [str(script.relative_to(folder) if script.parents[1].is_relative_to(folder) else script)]
    # The caller's shell may have different values for these variables than the demo does.
    if environment.keys() & {"LOCALJUJU_HOME", "XDG_STATE_HOME", "SUDO_USER"}:
        words += ["--home", str(home)]
    if "SUDO_USER" in environment and environment.get("USER") == "root":
        words.insert(0, "sudo")
    return shlex.join(words)


def text(localjuju: str, leader: str, follower: str) -> str:
    """Return commands that can be pasted in this order."""
    hactl = f"{localjuju} exec --unit {follower} -- hactl"
    return f"""
Three units are still running. Check their status, kill the leader, and count the demo's rows:

  {localjuju} status
  {hactl} status
  {localjuju} kill {leader}
  {hactl} sql --unlisted --database demo 'SELECT count(*) FROM entry'

To stop them and delete their data:

  {localjuju} destroy"""
