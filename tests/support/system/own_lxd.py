"""A new LXD for one test, as `lxd init` leaves it. It runs in its own namespaces, with no route to the outside."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from localjuju.home import Home
from localjuju.lxd import server

ADDRESS = "10.214.0.1"
_START_SECONDS = 120
_INIT = f"""
storage_pools: [{{name: default, driver: dir}}]
networks: [{{name: lxdbr0, type: bridge, config: {{ipv4.address: {ADDRESS}/24, ipv6.address: none}}}}]
profiles:
- name: default
  devices:
    root: {{type: disk, path: /, pool: default}}
    eth0: {{type: nic, network: lxdbr0}}
"""


@dataclass(frozen=True)
class OwnLxd:
    home: Home
    pid: int

    def command(self, *words: str) -> list[str]:
        """Return a command that runs on LXD's machine, in the home."""
        variables = (f"{name}={value}" for name, value in server.environment(self.home).items())
        enter = ("nsenter", f"--target={self.pid}", "--net", "--mount", "--pid")
        return [*enter, "env", f"--chdir={self.home.path}", *variables, *words]

    def run(self, *words: str, stdin: str = "", check: bool = True) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(self.command(*words), input=stdin, capture_output=True, text=True, timeout=300)
        assert not (check and done.returncode), done
        return done


@contextlib.contextmanager
def started(folder: Path) -> Iterator[OwnLxd]:
    """Start LXD. `folder` must be accessible to users other than root, because unprivileged containers run as one."""
    home = Home(folder)
    home.lxd.mkdir()
    unshare = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
    # The shell remains pid 1, and reaps the processes that LXD leaves behind.
    shell = ("bash", "-c", 'ip link set lo up; "$@" & wait', "bash")
    line = [*unshare, *shell, sys.executable, "-m", server.__name__, str(folder)]
    with home.log.open("wb") as log, subprocess.Popen(line, stdout=log, stderr=log) as outer:
        children = Path(f"/proc/{outer.pid}/task/{outer.pid}/children")
        try:
            deadline = time.monotonic() + _START_SECONDS
            while not (home.lxd / "unix.socket").exists():
                assert outer.poll() is None and time.monotonic() < deadline, home.log.read_text()
                time.sleep(0.1)
            lxd = OwnLxd(home, int(children.read_text()))
            lxd.run("lxd", "waitready", f"--timeout={_START_SECONDS}")
            lxd.run("lxd", "init", "--preseed", stdin=_INIT)
            yield lxd
        finally:
            # The kernel kills all processes in the namespace when its pid 1 exits, and only then does `unshare` exit.
            for first in children.read_text().split() if outer.poll() is None else ():
                os.kill(int(first), signal.SIGKILL)
            outer.wait(_START_SECONDS)
            for group in sorted(home.control_group.glob("**/"), reverse=True):
                group.rmdir()
            shutil.rmtree(home.lxd)
