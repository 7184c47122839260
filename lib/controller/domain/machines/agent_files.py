"""Builds the files for a new machine: agentd's code, its systemd service, and the machine's identity.

The code is a copy of this controller's own, so an agent has the version of the controller that started its machine. To
give every agent an additional file, add a `File` here. `controller.domain.machines.enrolment` creates the agent's
agent.conf.
"""

from __future__ import annotations

import functools
import importlib.util
import io
import tarfile
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec

import controller
from controller import local_machine
from controller.domain.machines.lifecycle import Machine
from controller.domain.providers import local
from controller.domain.providers.interface import Archive, File, Spec
from controller.domain.providers.lxd import provider as lxd

SERVICE = "ha-agentd.service"
_LIB = "/var/lib/ha-agent/lib"
# Fails if a container cannot import the agent, for example because its C library is too old.
SELF_TEST = ("env", f"PYTHONPATH={_LIB}", lxd.PYTHON, "-c", "import controller.agentd")
# agentd's third-party imports. typing_extensions may be absent, because some versions of the others don't need it.
_DEPENDENCIES = ("filelock", "msgspec", "typing_extensions", "websockets", "yaml")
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
LimitCORE=1

[Install]
WantedBy=multi-user.target
"""


def spec(machine: Machine, model: str) -> Spec:
    """Return the specification of the machine's instance. `model` is the model's uuid."""
    is_container = machine.provider.startswith(lxd.NAME_PREFIX)
    python = lxd.PYTHON if is_container else local.PYTHON
    archives = (code(), _dependencies()) if is_container else (code(),)
    identity = local_machine.Machine(uuid=machine.uuid, number=machine.number, model=model)
    unit = _UNIT.format(number=machine.number, python=python, state_dir=local_machine.STATE_DIR, lib=_LIB)
    return Spec(
        hostname=f"machine-{machine.number}",
        files=(
            File(f"{local_machine.STATE_DIR}/{local_machine.MACHINE}", msgspec.json.encode(identity).decode()),
            File(f"/etc/systemd/system/{SERVICE}", unit, 0o644),
        ),
        archives=tuple(Archive(_LIB, content) for content in archives),
        services=(SERVICE,),
    )


def prepare() -> None:
    """Pack the archives now, so that `spec` does not block. Raises OSError."""
    code()
    _dependencies()


@functools.cache
def code() -> bytes:
    """Return our own packages as a tar archive. The same code always produces the same bytes."""
    lib = Path(controller.__file__).parents[1]
    return _pack((lib, path) for name in ("controller", "dbaccessor") for path in sorted((lib / name).rglob("*.py")))


@functools.cache
def _dependencies() -> bytes:
    return _pack(file for name in _DEPENDENCIES for file in _find_module_files(name))


def _find_module_files(module: str) -> Iterator[tuple[Path, Path]]:
    module_spec = importlib.util.find_spec(module)
    if module_spec is None or module_spec.origin is None:
        return
    origin = Path(module_spec.origin)
    if module_spec.submodule_search_locations is None:
        yield origin.parent, origin
        return
    for path in sorted(origin.parent.rglob("*")):
        if path.suffix in (".py", ".so"):
            yield origin.parents[1], path


def _pack(files: Iterable[tuple[Path, Path]]) -> bytes:
    """Return a tar archive of `files`, which are pairs of a base directory and a path below it."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:xz", preset=1) as archive:
        for base, path in files:
            content = path.read_bytes()
            entry = tarfile.TarInfo(str(path.relative_to(base)))
            entry.size = len(content)
            entry.mode = 0o644
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()
