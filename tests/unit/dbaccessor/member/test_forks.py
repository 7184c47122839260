"""A forked child releases the node's descriptors, and keeps all others."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

# A program of its own, because a process with threads must not fork, and the test runner has some.
PROGRAM = """
import json, os, socket, sys
from pathlib import Path
from dbaccessor.member import forks
from dbaccessor.dqlite import local_node

def connections(family, address):
    listener = socket.socket(family)
    listener.bind(address)
    listener.listen()
    outgoing = socket.socket(family)
    outgoing.connect(listener.getsockname())
    return [listener, outgoing, listener.accept()[0]]

def kept_by_a_child(things):
    before, (reading, writing) = [os.fstat(thing.fileno()).st_ino for thing in things], os.pipe()
    if not (child := os.fork()):
        os.write(writing, bytes(os.fstat(thing.fileno()).st_ino == inode for thing, inode in zip(things, before)))
        os._exit(0)
    os.waitpid(child, 0)
    return sum(os.read(reading, 100))

folder = Path(sys.argv[1])
(folder / "disk").mkdir()
(folder / "data").symlink_to("disk")
members = connections(socket.AF_INET, ("127.0.0.1", 0))
own = [
    *members,
    *connections(socket.AF_UNIX, "\\0" + local_node.bind_address(os.getpid())[1:]),
    *local_node.socket_pair(),
    (folder / "lock").open("w"),
    (folder / "data" / "segment").open("w"),
]
others = [
    *connections(socket.AF_INET, ("127.0.0.1", 0)),
    *connections(socket.AF_UNIX, ""),
    *socket.socketpair(),
    socket.socket(socket.AF_NETLINK, socket.SOCK_RAW),
    (folder / "data.log").open("w"),
]
socket.setdefaulttimeout(5)
resources = forks.NodeResources((folder / "lock", folder / "data"), members[0].getsockname()[1])
with forks.release_in_children(lambda: resources):
    found = {"own": kept_by_a_child(own), "others": kept_by_a_child(others)}
found["own, afterwards"] = kept_by_a_child(own)
found["still blocking"] = all(os.get_blocking(thing.fileno()) for thing in own + others)
print(json.dumps(found))
"""


def test_a_child_keeps_every_descriptor_except_those_of_a_running_node(tmp_path: Path):
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}

    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, tmp_path], capture_output=True, text=True, timeout=60, env=environment
    )

    assert (done.returncode, done.stderr) == (0, "")
    assert json.loads(done.stdout) == {"own": 0, "others": 10, "own, afterwards": 10, "still blocking": True}
