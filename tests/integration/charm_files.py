"""Builds other charms from the packed one, reusing its packages and libraries, so that charmcraft runs only once."""

from __future__ import annotations

import importlib.metadata
import io
import platform
import subprocess
import tarfile
import zipfile
from collections.abc import Mapping
from pathlib import Path

import yaml

from samples import releases
from system import typed_commands

ROOT = Path(__file__).resolve().parents[2]
_METADATA_FILES = ("metadata.yaml", "config.yaml", "actions.yaml")
_CHARM_LIBRARY = "lib/charms/ha_controller/v0/database.py"
# Early releases make two calls that conda-forge's builds of Python lack.
_PORTABLE_CALLS = {
    b"setsid=True": b"setpgroup=0",
    b'os.memfd_create("tls", os.MFD_CLOEXEC)': b'__import__("ctypes").CDLL(None).memfd_create(b"tls", 1)',
}


def newer(packed: Path, folder: Path) -> Path:
    """Return a charm in which controllerd's code differs."""
    return _repack(packed, folder / "newer.charm", (), {"lib/controller/newer.py": b"NEWER = True\n"})


def released(packed: Path, folder: Path, commit: str) -> Path:
    """Return the charm of an earlier commit. The checkout must have that commit."""
    parts = ("src", "lib", *_METADATA_FILES)
    archive = subprocess.run(["git", "-C", ROOT, "archive", commit, *parts], check=True, stdout=subprocess.PIPE).stdout
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        files = {entry.name: tar.extractfile(entry).read() for entry in tar if entry.isfile()}
    if commit != releases.COMMITS[releases.PREVIOUS]:
        for call, equivalent in _PORTABLE_CALLS.items():
            files = {name: content.replace(call, equivalent) for name, content in files.items()}
    with zipfile.ZipFile(packed) as charm:
        if commit in releases.WITH_A_RECIPE:
            files[releases.ENGINE] = releases.engine_of(commit).read_bytes()
        elif releases.ENGINE in charm.namelist():
            files |= _early_release_libraries()
    return _repack(packed, folder / f"{commit}.charm", parts, files)


def _early_release_libraries() -> dict[str, bytes]:
    """Return the shared libraries for an early release, which had an unpatched libdqlite and the unit's SQLite.

    If this machine has no libdqlite, use an engine instead.
    """
    directory = f"usr/lib/{platform.machine()}-linux-gnu"
    if not releases.machine_has_libdqlite():
        return {f"{directory}/libdqlite.so.0": releases.engine_of(releases.LAST_TOLERANT_ENGINE).read_bytes()}
    return {f"{directory}/{name}": Path("/", directory, name).read_bytes() for name in ("libdqlite.so.0", "libuv.so.1")}


def model_count(packed: Path, folder: Path) -> Path:
    """Return the example charm from docs/how-to/use-the-api.md."""
    return _build_charm(packed, folder, ROOT / "docs" / "examples" / "model-count")


def notebook(packed: Path, folder: Path, *, library_from: Path | None = None) -> Path:
    """Return a charm that consumes a database, using the client and by default the charm library from `packed`."""
    with zipfile.ZipFile(library_from or packed) as charm:
        return _build_support_charm(packed, folder, "notebook", {_CHARM_LIBRARY: charm.read(_CHARM_LIBRARY)})


def s3_provider(packed: Path, folder: Path) -> Path:
    return _build_support_charm(packed, folder, "s3provider")


def signer(packed: Path, folder: Path) -> Path:
    authority = ROOT / "tests" / "support" / "charms" / "signer" / "src" / "companyca.py"
    return _build_support_charm(packed, folder, "signer", {"src/companyca.py": authority.read_bytes()})


def collector(packed: Path, folder: Path, *, is_subordinate: bool = False) -> Path:
    """Return a charm that consumes metrics. A real COS agent is a subordinate, which localjuju cannot deploy."""
    if not is_subordinate:
        return _build_support_charm(packed, folder, "collector")
    requires = {"cos-agent": {"interface": "cos_agent", "scope": "container"}}
    return _build_support_charm(packed, folder, "collector", subordinate=True, requires=requires)


def django_site(packed: Path, folder: Path) -> Path:
    """Return the charm of a Django site, with the Django of `.venv` and the manual's settings."""
    source = ROOT / "tests" / "support" / "charms" / "djangosite"
    files = {str(path.relative_to(source)): path.read_bytes() for path in source.glob("src/orders/**/*.py")}
    files["src/orders/settings.py"] += typed_commands.block("django", "Through a relation").encode()
    installed = [str(path) for path in ROOT.glob(".venv/lib/python*/site-packages")]
    for name in ("django", "asgiref", "sqlparse"):
        (package,) = importlib.metadata.distributions(name=name, path=installed)
        for file in package.files:
            if file.parts[0] == name and not _is_unused(file):
                files[f"src/{file}"] = file.read_binary()
    return _build_support_charm(packed, folder, "djangosite", files)


def _is_unused(file: importlib.metadata.PackagePath) -> bool:
    """Return whether the site can do without this file. Most are translations, which only slow down the deployment."""
    is_translation = "LC_MESSAGES" in file.parts and "en" not in file.parts
    return is_translation or not {"__pycache__", "gis", "static"}.isdisjoint(file.parts)


def _build_support_charm(
    packed: Path, folder: Path, name: str, extra_files: Mapping[str, bytes] | None = None, **changes: object
) -> Path:
    return _build_charm(packed, folder, ROOT / "tests" / "support" / "charms" / name, extra_files, **changes)


def _build_charm(
    packed: Path, folder: Path, source: Path, extra_files: Mapping[str, bytes] | None = None, **changes: object
) -> Path:
    charmcraft = yaml.safe_load((source / "charmcraft.yaml").read_text())
    metadata = {k: v for k, v in charmcraft.items() if k in ("name", "summary", "description", "requires", "provides")}
    files = {f"{key}.yaml": yaml.safe_dump(charmcraft[key]).encode() for key in {"actions", "config"} & set(charmcraft)}
    files["metadata.yaml"] = yaml.safe_dump(metadata | changes).encode()
    files["src/charm.py"] = (source / "src" / "charm.py").read_bytes()
    return _repack(
        packed, folder / f"{charmcraft['name']}.charm", ("src", *_METADATA_FILES), {**files, **(extra_files or {})}
    )


def _repack(packed: Path, target: Path, excluded: tuple[str, ...], files: Mapping[str, bytes]) -> Path:
    with zipfile.ZipFile(packed) as old, zipfile.ZipFile(target, "w") as new:
        for entry in old.infolist():
            if entry.filename.partition("/")[0] not in excluded and entry.filename not in files:
                new.writestr(entry, old.read(entry))
        for name, content in files.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = 0o100755 << 16
            new.writestr(entry, content)
    return target
