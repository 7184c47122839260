"""Runs a scenario with private hostnames that the real resolver looks up. Needs root.

The scenario has its own loopback-only network and /etc/hosts, and its processes are killed when it finishes:

    def story(hosts: private_dns.Hosts, folder: Path) -> None:
        hosts.set({"db-0": "127.0.1.1", "db-1": ["127.0.1.2", "::1"]})

    def test_it(tmp_path):
        private_dns.run(story, tmp_path)
"""

from __future__ import annotations

import contextlib
import importlib.util
import inspect
import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

_ROOT = Path(__file__).parents[3]
_PATHS = (_ROOT / "lib", _ROOT / "tests" / "support", _ROOT / "tools")
_NAMESPACES = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
_FILE_BYTES = 4000
_ONLY_FILES = "passwd: files\ngroup: files\nhosts: files"


class Hosts:
    """Replaces the resolver's files in this mount namespace. Names that are not set do not resolve."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._names: dict[str, Sequence[str]] = {}
        folder.mkdir()
        for name, text in (
            ("hosts", ""),
            ("host.conf", "multi on"),
            ("nsswitch.conf", _ONLY_FILES + " dns"),
            ("resolv.conf", "nameserver 127.0.0.1\noptions timeout:20 attempts:1"),
        ):
            (folder / name).touch()
            self._write(name, text)
            subprocess.run(["mount", "--bind", folder / name, f"/etc/{name}"], check=True)
        self._write("nsswitch.conf", _ONLY_FILES)
        self.set({"localhost": "127.0.0.1"})

    def set(self, names: Mapping[str, str | Sequence[str]]) -> None:
        """Give these names these IP addresses, and keep the other names. An empty list deletes a name."""
        self._names |= {name: [ips] if isinstance(ips, str) else ips for name, ips in names.items()}
        self._write("hosts", "\n".join(f"{ip} {name}" for name, ips in self._names.items() for ip in ips))

    @contextlib.contextmanager
    def silent_dns(self) -> Iterator[None]:
        """During the block, looking up an unset name waits 20 s for an unresponsive server on loopback."""
        with socket.socket(type=socket.SOCK_DGRAM) as server:
            server.bind(("127.0.0.1", 53))
            self._write("nsswitch.conf", _ONLY_FILES + " dns")
            try:
                yield
            finally:
                self._write("nsswitch.conf", _ONLY_FILES)

    def _write(self, name: str, text: str) -> None:
        # The mount pins the inode, so the file cannot be replaced. A single fixed-size write means it is never empty.
        with (self._folder / name).open("r+b", buffering=0) as file:
            file.write(f"{text}\n#".ljust(_FILE_BYTES).encode() + b"\n")


def run(story: Callable[..., None], folder: Path, *arguments: object, seconds: float = 180) -> None:
    """Call the module-level function `story(hosts, folder, *arguments)` in new namespaces. Fails unless it returns."""
    from plugins import capabilities  # Imported late: scenarios import this module too, and do not need pytest.

    capabilities.require("namespaces")
    words = [inspect.getfile(story), story.__name__, str(folder), json.dumps(arguments)]
    # The shell is pid 1, and adopts and reaps orphans.
    shell = ["sh", "-c", 'ip link set lo up && "$@"; exit $?', "sh"]
    with (folder / "story.log").open("w+") as log:
        done = subprocess.run(
            [*_NAMESPACES, *shell, sys.executable, __file__, *words],
            env={**os.environ, "PYTHONPATH": os.pathsep.join(map(str, _PATHS))},
            stdout=log,
            stderr=log,
            timeout=seconds,
            check=False,
        )
    assert done.returncode == 0, (folder / "story.log").read_text()


if __name__ == "__main__":
    file, function, place, more = sys.argv[1:]
    assert os.getppid() == 1, "only `run` may start this program, because it mounts over files in /etc"
    specification = importlib.util.spec_from_file_location("story", file)
    module = importlib.util.module_from_spec(specification)
    specification.loader.exec_module(module)
    getattr(module, function)(Hosts(Path(place) / "etc"), Path(place), *json.loads(more))
