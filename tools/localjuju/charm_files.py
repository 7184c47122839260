"""Reads a charm's metadata, and installs a source tree or a packed .charm in a unit's charm directory."""

from __future__ import annotations

import os
import re
import shutil
import stat
import sys
import zipfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml

from localjuju import storages

# charmcraft copies these from a source tree (its charm plugins; templates live under src/).
# A tree may also bring `usr`, which charmcraft would fill from `stage-packages`.
_COPIED = ("src", "lib", "usr", "hooks", "LICENSE", "README.md", "icon.svg", "version")
_DISPATCH = """#!/bin/sh
dispatch_path="$(dirname "$(realpath "$0")")"
export PYTHONPATH="${dispatch_path}/lib:${dispatch_path}/src"
export LD_LIBRARY_PATH="${dispatch_path}/usr/lib:${dispatch_path}/lib:${dispatch_path}/usr/lib/$(uname -m)-linux-gnu"
export JUJU_DISPATCH_PATH="${JUJU_DISPATCH_PATH:-$0}"
cd "${dispatch_path}"
exec "${dispatch_path}/venv/bin/python" "${dispatch_path}/src/charm.py"
"""


class BadCharm(Exception):
    """The path is not a deployable charm. The message explains why."""


@dataclass(frozen=True)
class Charm:
    """A charm's metadata, and the directory from which its files are copied to each unit."""

    name: str
    summary: str
    peers: dict[str, str]  # Endpoint -> interface.
    endpoints: tuple[str, ...]
    options: dict[str, dict[str, Any]]
    actions: dict[str, dict[str, Any]]
    folder: Path
    origin: Path
    revision: int
    storages: dict[str, storages.Range] = field(default_factory=dict)
    requires: dict[str, str] = field(default_factory=dict)  # `requires` and `provides` have the same form as `peers`.
    provides: dict[str, str] = field(default_factory=dict)
    resources: tuple[str, ...] = ()


def stage(path: Path, folder: Path, revision: int) -> Charm:
    """Unpack or copy the charm at *path* (a source tree or a .charm file) into *folder*, laid out as on a unit."""
    if path.is_file() and zipfile.is_zipfile(path):
        folder.mkdir(parents=True)
        _unpack(path, folder)
    elif path.is_dir():
        folder.mkdir(parents=True)
        _copy_tree(path, folder)
    elif not path.exists():
        raise BadCharm(f"no such file or directory: {path}")
    else:
        raise BadCharm(f"{path} is neither a charm's source tree nor a .charm file")
    try:
        return _read(folder, path, revision)
    except (yaml.YAMLError, AttributeError) as error:
        raise BadCharm(f"{path}: bad metadata: {error}") from None


def install(charm: Charm, target: Path) -> None:
    """Replace a unit's charm directory with this charm's files, preserving the charm's stored state."""
    state_file = target / ".unit-state.db"
    state = state_file.read_bytes() if state_file.exists() else None
    # A service that is restarting can create __pycache__ directories here at any time.
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(charm.folder, target, symlinks=True, dirs_exist_ok=True)
    if state is not None:
        state_file.write_bytes(state)


def bypass_dispatch(
    argv: Sequence[str], environment: Mapping[str, str], charm: Path, inside: str
) -> tuple[Sequence[str], Mapping[str, str]]:
    """Return the command and environment that our generated `dispatch` would exec. Other commands are unchanged."""
    shell = re.fullmatch(r"((?:\w+=[\w/.-]* )*)(\S+)", argv[2]) if argv[:2] == ["/bin/bash", "-c"] else None
    entry = f"{inside}/dispatch"
    if (shell[2] if shell else argv[0]) != entry or (charm / "dispatch").read_text() != _DISPATCH:
        return argv, environment
    if shell:
        assignments = dict(word.split("=") for word in shell[1].split())
        environment = {**environment, **assignments, "SHLVL": "0", "_": entry}
    libraries = (f"{inside}/usr/lib", f"{inside}/lib", f"{inside}/usr/lib/{os.uname().machine}-linux-gnu")
    dispatch_variables = {
        "PYTHONPATH": f"{inside}/lib:{inside}/src",
        "LD_LIBRARY_PATH": ":".join(libraries),
        **dict.fromkeys(("PWD", "OLDPWD"), inside),  # The shell would set these.
    }
    return [f"{inside}/venv/bin/python", f"{inside}/src/charm.py"], {**environment, **dispatch_variables}


def _unpack(path: Path, folder: Path) -> None:
    with zipfile.ZipFile(path) as archive:
        for entry in archive.infolist():
            mode = entry.external_attr >> 16
            target = folder / entry.filename
            if not target.resolve().is_relative_to(folder.resolve()):
                raise BadCharm(f"{path}: {entry.filename} points outside the charm")
            if stat.S_ISLNK(mode):
                target.parent.mkdir(parents=True, exist_ok=True)
                target.symlink_to(archive.read(entry).decode())
                continue
            archive.extract(entry, folder)
            if mode & 0o777 and not entry.is_dir():
                target.chmod(mode & 0o777)
    if not (folder / "dispatch").exists() and not (folder / "hooks").is_dir():
        raise BadCharm(f"{path} has neither dispatch nor hooks/")


def _unusable_byte_code(folder: str, names: list[str]) -> list[str]:
    """Return the files that Python is still writing, and those that another user's `hactl` has made private."""
    return [
        name
        for name in names
        if ".pyc." in name or (name.endswith(".pyc") and not os.access(Path(folder, name), os.R_OK))
    ]


def _copy_tree(path: Path, folder: Path) -> None:
    charmcraft_yaml = _load(path / "charmcraft.yaml")
    if not charmcraft_yaml and not (path / "metadata.yaml").exists():
        raise BadCharm(f"{path} has neither charmcraft.yaml nor metadata.yaml")
    for name in _COPIED:
        source = path / name
        if source.is_dir():
            # Copy existing bytecode too, or every unit would recompile everything in its first hook.
            shutil.copytree(source, folder / name, symlinks=True, ignore=_unusable_byte_code)
        elif source.exists():
            shutil.copy(source, folder / name)
    for name, content in _split(charmcraft_yaml).items():
        if (path / name).exists():
            shutil.copy(path / name, folder / name)
        elif content:
            (folder / name).write_text(yaml.safe_dump(content))
    bases = "[{name: ubuntu, channel: '24.04', architectures: [amd64]}]"
    (folder / "manifest.yaml").write_text(f"analysis: {{attributes: [], result: ignored}}\nbases: {bases}\n")
    (folder / "dispatch").write_text(_DISPATCH)
    (folder / "dispatch").chmod(0o755)
    # A packed charm includes a venv. A source tree uses the project's instead.
    (folder / "venv").symlink_to(sys.prefix)


def _split(charmcraft_yaml: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Split charmcraft.yaml into the three files that charmcraft packs from it."""
    non_metadata_keys = {
        "type",
        "base",
        "bases",
        "platforms",
        "parts",
        "charm-libs",
        "config",
        "actions",
        "analysis",
        "title",
    }
    metadata = {k: v for k, v in charmcraft_yaml.items() if k not in non_metadata_keys}
    if metadata and "title" in charmcraft_yaml:
        metadata["display-name"] = charmcraft_yaml["title"]
    return {
        "metadata.yaml": metadata,
        "config.yaml": charmcraft_yaml.get("config") or {},
        "actions.yaml": charmcraft_yaml.get("actions") or {},
    }


def _load(path: Path) -> dict[str, Any]:
    return (yaml.safe_load(path.read_text()) or {}) if path.exists() else {}


def _read(folder: Path, origin: Path, revision: int) -> Charm:
    metadata = _load(folder / "metadata.yaml")
    if "name" not in metadata:
        raise BadCharm(f"{origin}: metadata.yaml has no name")
    peers, requires, provides = (
        {name: spec["interface"] for name, spec in (metadata.get(role) or {}).items()}
        for role in ("peers", "requires", "provides")
    )
    return Charm(
        name=str(metadata["name"]),
        summary=str(metadata.get("summary", "")),
        peers=peers,
        endpoints=(*peers, *requires, *provides, *(metadata.get("extra-bindings") or {})),
        options=dict(_load(folder / "config.yaml").get("options") or {}),
        actions=dict(_load(folder / "actions.yaml")),
        folder=folder,
        origin=origin,
        revision=revision,
        storages={name: _storage_range(name, spec) for name, spec in (metadata.get("storage") or {}).items()},
        requires=requires,
        provides=provides,
        resources=tuple(metadata.get("resources") or {}),
    )


def _storage_range(name: str, spec: dict[str, Any]) -> storages.Range:
    """Return how many volumes of this storage a unit can have. Raises BadCharm if the storage is not supported."""
    if spec.get("type") != "filesystem" or spec.get("shared") or "location" in spec:
        raise BadCharm(
            f'storage "{name}": localjuju only supports unshared filesystem storage without a fixed location'
        )
    try:
        return storages.parse_range((spec.get("multiple") or {}).get("range", 1))
    except AttributeError:
        raise BadCharm(f'storage "{name}" has an invalid range') from None
