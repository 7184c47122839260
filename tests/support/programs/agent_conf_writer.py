"""Writes agent.conf: `python -m programs.agent_conf_writer PATH NUMBER`. Without a number, it rewrites forever."""

from __future__ import annotations

import itertools
import sys
from pathlib import Path

from controller.api.agent import agent_conf
from controller.api.agent.conf_file import AgentConfFile
from controller.api.scopes import HostPort


def add(file: AgentConfFile, number: str) -> None:
    """Add five addresses, one after the other."""
    for n in range(5):
        more = HostPort(f"10.1.{number}.{n}", 17070)
        file.update(lambda c, more=more: agent_conf.with_servers(c, [*c.controllers, (more,)]), limit_seconds=30)


def rewrite(file: AgentConfFile) -> None:
    """Replace all addresses, with short and long lists."""
    for n in itertools.count():
        many = [HostPort(f"10.2.{n % 200}.{m}", 17070) for m in range(1, 2 + n % 40)]
        file.update(lambda c, many=many: agent_conf.with_servers(c, [(one,) for one in many]))


def main(path: str, *number: str) -> None:
    file = AgentConfFile(Path(path))
    if number:
        add(file, *number)
    else:
        rewrite(file)


if __name__ == "__main__":
    main(*sys.argv[1:])
