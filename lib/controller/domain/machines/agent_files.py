"""The files of a new machine: agentd's code, its service, and the machine's identity.

The code is a copy of this controller's own, so an agent has the version of the controller that started its machine. To
give every agent an additional file, add a `File` here. `controller.domain.machines.enrolment` creates the agent's
agent.conf.
"""

from __future__ import annotations

import functools
import io
import tarfile
from pathlib import Path

import msgspec

import controller
from controller import local_machine
from controller.domain.machines.lifecycle import Machine
from controller.domain.providers.interface import Archive, File, Spec

SERVICE = "ha-agentd.service"
_LIB = "/var/lib/ha-agent/lib"
_UNIT = """\
[Unit]
Description=HA controller's agent of machine {number}
After=network.target
StartLimitIntervalSec=0

[Service]
ExecStart={python} -m controller.agentd --state-dir {state_dir}
Environment="PYTHONPATH={lib}"
Environment="PYTHONUNBUFFERED=1"
Restart=always
RestartSec=0.2
TimeoutStopSec=20
UMask=0077

[Install]
WantedBy=multi-user.target
"""


def spec(machine: Machine, model: str, python: str) -> Spec:
    """Return what the machine's instance should have. `model` is the model's uuid, `python` the image's interpreter."""
    about = local_machine.Machine(uuid=machine.uuid, number=machine.number, model=model)
    unit = _UNIT.format(number=machine.number, python=python, state_dir=local_machine.STATE_DIR, lib=_LIB)
    return Spec(
        hostname=f"machine-{machine.number}",
        files=(
            File(f"{local_machine.STATE_DIR}/{local_machine.MACHINE}", msgspec.json.encode(about).decode()),
            File(f"/etc/systemd/system/{SERVICE}", unit, 0o644),
        ),
        archives=(Archive(_LIB, code()),),
        services=(SERVICE,),
    )


@functools.cache
def code() -> bytes:
    """Return our own packages as a tar archive, which has the same bytes as long as the code is the same."""
    lib = Path(controller.__file__).parents[1]
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:xz", preset=1) as archive:
        for package in ("controller", "dbaccessor"):
            for path in sorted((lib / package).rglob("*.py")):
                entry = tarfile.TarInfo(str(path.relative_to(lib)))
                content = path.read_bytes()
                entry.size, entry.mode = len(content), 0o644
                archive.addfile(entry, io.BytesIO(content))
    return packed.getvalue()
