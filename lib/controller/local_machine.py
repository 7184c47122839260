"""The two files in agentd's state directory that identify this machine and the agent that runs on it.

The provisioner writes machine.json for a new machine. agentd writes agentd.json.
"""

from __future__ import annotations

import os
import socket
import time
from pathlib import Path

import msgspec

from dbaccessor.support import decoding, files

STATE_DIR = Path("/var/lib/ha-agent")
MACHINE = "machine.json"
AGENT = "agentd.json"
SCHEMA = 1


class Machine(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """The content of machine.json, which identifies this machine and its model."""

    schema: int = SCHEMA
    uuid: str
    number: int
    model: str


class Unknown(Exception):
    """machine.json is missing or does not identify this machine. The message describes the problem."""


def read_machine(state_dir: Path) -> Machine:
    path = state_dir / MACHINE
    try:
        machine = decoding.from_json(path.read_bytes(), Machine)
    except (OSError, msgspec.DecodeError) as error:
        raise Unknown(f"{path} does not identify this machine: {error}") from None
    if machine.schema > SCHEMA:
        raise Unknown(f"{path} has schema {machine.schema}, which requires a newer agentd: upgrade agentd")
    return machine


def introduce(state_dir: Path, machine: Machine) -> None:
    """Write agentd.json, which records that this process is the agent of `machine`."""
    started = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    details = {"schema": SCHEMA, "uuid": machine.uuid, "hostname": socket.gethostname(), "pid": os.getpid()}
    files.replace(state_dir / AGENT, msgspec.json.encode({**details, "started": started}) + b"\n")
