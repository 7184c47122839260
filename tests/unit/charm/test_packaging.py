"""Checks the charm's files against the rules of charmcraft, Juju and charmlint, without packing the charm."""

import ast
import contextlib
import importlib.metadata
import importlib.util
import io
import json
import re
import shutil
import stat
import subprocess
import zipfile
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from xml.etree import ElementTree

import pytest
import yaml

import db_cluster
import options
from addresses import management_space
from dbaccessor import timing
from plugins import capabilities

ROOT = Path(__file__).parents[3]
CHARMCRAFT_DIR = ROOT / "build" / "charmcraft"
ENGINE = "lib/dbaccessor/dqlite/libdqlite.so.0"


@pytest.fixture(scope="module")
def probed(tmp_path_factory: pytest.TempPathFactory) -> SimpleNamespace:
    """What charmcraft's own code makes of this checkout: `project`, `peers`, and the files in `prime_dir`."""
    if not (CHARMCRAFT_DIR / ".ready").exists():
        capabilities.report_missing("charmcraft", "`scripts/setup` without --quick installs it")
    work_dir = tmp_path_factory.mktemp("charmcraft")
    probe = [CHARMCRAFT_DIR / "bin/python", "-I", ROOT / "tests/support/system/charmcraft_probe.py"]
    output = subprocess.check_output([*probe, checkout(work_dir / "checkout"), work_dir])
    return SimpleNamespace(**json.loads(output), prime_dir=work_dir / "prime")


@pytest.fixture(scope="module")
def project(probed: SimpleNamespace) -> SimpleNamespace:
    return SimpleNamespace(**probed.project)


def test_charmcraft_accepts_the_project(project: SimpleNamespace):
    assert (project.name, project.base) == ("ha-controller", None)
    assert list(project.platforms) == [f"ubuntu@{r}:{a}" for r in ("24.04", "26.04") for a in ("amd64", "arm64")]
    assert project.title == "HA Controller"


def test_charmcraft_metadata_model_accepts_the_metadata(probed: SimpleNamespace):
    assert probed.peers.keys() == {"db-cluster"}
    assert (probed.peers["db-cluster"]["interface"], probed.peers["db-cluster"]["optional"]) == ("db-cluster", True)


def test_charm_has_the_fields_that_charmhub_review_requires(project: SimpleNamespace):
    """It wants the addresses of docs, issues and source too, which the publisher adds."""
    assert all((project.name, project.title, project.summary, project.description))
    for file in ("actions", "config"):
        content = yaml.safe_load((ROOT / f"{file}.yaml").read_text())
        assert all(re.fullmatch(r"[a-z0-9]+(-[a-z0-9]+)*", name) for name in content.get("options", content))
    metadata = yaml.safe_load((ROOT / "metadata.yaml").read_text())
    assert all("optional" in endpoint for role in ("requires", "provides") for endpoint in metadata[role].values())
    icon = ElementTree.parse(ROOT / "icon.svg").getroot()
    assert (icon.get("width"), icon.get("height")) == ("100", "100")
    assert "icon.svg" in project.parts["documents"]["stage"]
    environments = (ROOT / "tox.ini").read_text()
    assert all(f"[testenv:{name}]" in environments for name in ("format", "lint", "unit", "integration"))
    assert (ROOT / "poetry.lock").exists()


def test_the_recipe_takes_wheels_and_every_requirement_is_exact(project: SimpleNamespace):
    part = project.parts["ha-controller"]

    assert part["plugin"] == "python"
    assert part["build-environment"] == [{"PIP_NO_BINARY": ""}]
    for name in part["python-requirements"]:
        for line in (ROOT / name).read_text().splitlines():
            if text := line.partition("#")[0].strip():
                assert re.fullmatch(r"[A-Za-z0-9._-]+(\[[a-z,]+\])?==[^\s;]+", text), text


def test_requirements_hold_all_that_the_charm_and_controllerd_import():
    pinned = {
        _normal(line.partition("==")[0])
        for line in (ROOT / "requirements.txt").read_text().splitlines()
        if "==" in line
    }
    ours = {p.stem for p in (ROOT / "src").glob("*.py")} | {p.name for p in (ROOT / "lib").iterdir()}
    owners = importlib.metadata.packages_distributions()

    for path in (*(ROOT / "src").rglob("*.py"), *(ROOT / "lib").rglob("*.py")):
        if path.is_relative_to(ROOT / "lib/dbaccessor/frameworks") or path == ROOT / "lib/dbaccessor/testing/plugin.py":
            continue  # Only the frameworks and pytest import these modules (tests/unit/test_imports.py).
        for module in _imported(path) - ours:
            if module in owners:  # Else it is the standard library's.
                assert pinned & {_normal(owner) for owner in owners[module]}, f"{path.name} imports {module}"


def test_transitive_requirements_are_pinned():
    pinned = dict(line.split("==") for line in (ROOT / "requirements.txt").read_text().splitlines() if "==" in line)
    names = {_normal(name) for name in pinned}

    # The plugin installs with --no-deps: what is not in the file is not in the charm.
    for name in pinned:
        for requirement in importlib.metadata.requires(name) or []:
            needed, _, marker = requirement.partition(";")
            if "extra" not in marker and "python_version" not in marker and "platform" not in marker:
                assert _normal(re.split(r"[\s<>=!~\[(]", needed.strip())[0]) in names, f"{name} needs {needed}"


def test_every_action_has_a_description_and_refuses_unknown_parameters():
    actions: dict[str, Any] = yaml.safe_load((ROOT / "actions.yaml").read_text())

    for action in actions.values():
        assert action["description"]
        assert action["additionalProperties"] is False


def test_latency_option_default_and_range_match_the_code():
    option = yaml.safe_load((ROOT / "config.yaml").read_text())["options"][options.LATENCY]

    assert option["default"] == options.LATENCY_DEFAULT == timing.LATENCY_DEFAULT_MS
    assert option["default"] in options.LATENCY_RANGE
    assert f"{options.LATENCY_RANGE[0]} to {options.LATENCY_RANGE[-1]}" in option["description"]


def test_management_binding_and_option_match_the_code():
    option = yaml.safe_load((ROOT / "config.yaml").read_text())["options"][management_space.OPTION]

    assert (option["type"], option["default"]) == ("string", "")
    assert list(yaml.safe_load((ROOT / "metadata.yaml").read_text())["extra-bindings"]) == [management_space.BINDING]


def test_metadata_adds_no_endpoint_or_resource_since_the_last_release():
    """Juju 4.0 refuses `juju refresh --path` to a charm with a new endpoint. A new resource needs `--resource`."""
    metadata = yaml.safe_load((ROOT / "metadata.yaml").read_text())
    names = {name for key in ("peers", "requires", "provides", "extra-bindings") for name in metadata[key]}

    assert names == {
        "db-cluster",
        "certificates",
        "s3-credentials",
        "controller",
        "metrics-endpoint",
        "cos-agent",
        "management",
    }
    assert "resources" not in metadata


def test_peer_endpoint_in_metadata_matches_the_code():
    peers = yaml.safe_load((ROOT / "metadata.yaml").read_text())["peers"]

    assert list(peers) == [db_cluster.ENDPOINT]


# The file that scripts/pack assembles where there is no charmcraft.


@pytest.fixture(scope="module")
def packed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The charm of a copy of this checkout, so that a test never writes into the checkout itself."""
    assemble = script()
    # To compress it takes longer than all the rest.
    assemble.zipfile = SimpleNamespace(**{**vars(zipfile), "ZIP_DEFLATED": zipfile.ZIP_STORED})
    with contextlib.redirect_stderr(io.StringIO()) as said:
        charm_file: Path = assemble.main(checkout(tmp_path_factory.mktemp("checkout")))
    assert "do not publish it" in said.getvalue()
    return charm_file


def script() -> Any:
    """tools/assemble.py as a module."""
    spec = importlib.util.spec_from_file_location("assemble", ROOT / "tools" / "assemble.py")
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def checkout(root: Path) -> Path:
    for name in ("src", "lib", "engine/licenses"):
        # Byte code in the making has a name that is gone at the next moment.
        shutil.copytree(ROOT / name, root / name, symlinks=True, ignore=shutil.ignore_patterns("*.pyc.*"))
    for path in (*ROOT.glob("*.yaml"), *(ROOT / n for n in ("requirements.txt", "icon.svg", "LICENSE", "README.md"))):
        shutil.copy(path, root)
    return root


def test_assembled_charm_matches_the_charmcraft_recipe(packed: Path, probed: SimpleNamespace):
    with zipfile.ZipFile(packed) as archive:
        files = {name: archive.read(name) for name in archive.namelist()}
    built_elsewhere = ("venv/", "usr/", "manifest.yaml", ENGINE)

    primed = filter(Path.is_file, probed.prime_dir.rglob("*"))
    expected = {str(path.relative_to(probed.prime_dir)): path.read_bytes() for path in primed}

    assert {name: data for name, data in files.items() if not name.startswith(built_elsewhere)} == expected
    assert {"engine/licenses/libdqlite.txt", "engine/licenses/libuv.txt", "icon.svg"} <= expected.keys()


def test_assembled_charm_holds_the_libraries_and_a_manifest(packed: Path):
    with zipfile.ZipFile(packed) as archive:
        names = set(archive.namelist())
        manifest = yaml.safe_load(archive.read("manifest.yaml"))

    (library,) = (name for name in names if name.endswith("/libdqlite.so.0"))
    assert library.startswith(ENGINE if (ROOT / ENGINE).exists() else "usr/lib/")
    assert any(re.fullmatch(r"venv/lib/python3\.\d+/site-packages/ops/__init__\.py", n) for n in names)
    assert manifest["assembled-by"] == "scripts/pack"


def test_assembled_charm_excludes_libc_caches_tests_and_test_tools(packed: Path):
    with zipfile.ZipFile(packed) as archive:
        names = archive.namelist()

    for word in ("libc.so", "__pycache__", ".egg-info", "localjuju", "site-packages/pytest", "site-packages/scenario"):
        assert not [n for n in names if word in n], word


def test_assembling_again_makes_the_same_file_and_writes_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    assemble = script()
    # The packages are most of the file, and are copied and packed like all the rest.
    monkeypatch.setattr(assemble, "copy_packages", lambda *_: [])
    root = checkout(tmp_path)

    first = assemble.main(root)
    before = (first.read_bytes(), first.stat().st_mtime_ns)
    again = assemble.main(root)

    assert (again.read_bytes(), again.stat().st_mtime_ns) == before


def test_the_assembled_charm_s_own_python_runs_the_charm_and_controllerd(packed: Path, tmp_path: Path):
    with zipfile.ZipFile(packed) as archive:
        archive.extractall(tmp_path)
        for entry in archive.infolist():
            if stat.S_ISLNK(entry.external_attr >> 16):  # zipfile has made a plain file of it.
                assert entry.filename == "venv/bin/python"
                (tmp_path / entry.filename).unlink()
                (tmp_path / entry.filename).symlink_to(archive.read(entry).decode())
    (tmp_path / "dispatch").chmod(0o755)
    # The first run of dispatch links the interpreter; without Juju the first hook command is as far as it gets.
    plain = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
    ran = subprocess.run([tmp_path / "dispatch"], capture_output=True, text=True, env=plain, check=False)
    assert "No such file or directory: 'juju-log'" in ran.stderr

    help_text = subprocess.run(
        [tmp_path / "venv" / "bin" / "python", "-m", "controller.daemon", "--help"],
        capture_output=True,
        text=True,
        env=plain | {"PYTHONPATH": str(tmp_path / "lib")},
        check=True,
    ).stdout
    assert "--state-dir" in help_text


def _imported(path: Path) -> set[str]:
    found: set[str] = set()
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            found.update(alias.name.partition(".")[0] for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            found.add(node.module.partition(".")[0])
    return found


def _normal(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name.strip().partition("[")[0]).lower()
