"""Import rules that import-linter cannot express.

import-linter reads only packages, which src/ is not. It also does not count the `__init__.py` of a module's parents.
"""

from __future__ import annotations

import ast
import collections
import functools
import graphlib
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
# Where each top-level name of ours lives. Those of src/ have no common package: src/ itself is on the charm's path.
TREES = {"dbaccessor": "lib", "controller": "lib", "localjuju": "tools", "demo": "tools", "bench": "tools"}


@functools.cache
def modules() -> dict[str, Path]:
    """Map the dotted name of each of our modules to its file. Those in src/ are named src.<module>."""
    found = {}
    for package, tree in (("src", "."), *TREES.items()):
        base = ROOT / tree
        for path in (base / package).rglob("*.py"):
            parts = path.relative_to(base).with_suffix("").parts
            found[".".join(parts[:-1] if parts[-1] == "__init__" else parts)] = path
    return found


@functools.cache
def imports(name: str, for_types_too: bool = False) -> frozenset[str]:
    """Return the dotted names that module `name` imports at run time, including third-party ones."""
    path = modules()[name]
    package = name.split(".") if path.name == "__init__.py" else name.split(".")[:-1]
    found: set[str] = set()
    for node in _statements(_tree(path), for_types_too):
        if isinstance(node, ast.Import):
            found.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = package[: len(package) - node.level + 1] if node.level else []
            source = ".".join([*base, *(node.module or "").split(".")]).strip(".")
            # `from package import module` names the module; `from module import thing` the module alone.
            for alias in node.names:
                member = f"{source}.{alias.name}"
                found.add(member if {member, f"src.{member}"} & modules().keys() else source)
    return frozenset(f"src.{n}" if f"src.{n}" in modules() else n for n in found)


@functools.cache
def _tree(path: Path) -> ast.AST:
    return ast.parse(path.read_text(), str(path))


def _statements(node: ast.AST, for_types_too: bool) -> Iterator[ast.AST]:
    """Yield all nested statements that are executed, skipping expressions, which are far more numerous."""
    for part in ("body", "orelse", "handlers", "finalbody", "cases"):
        for child in getattr(node, part, ()):
            if for_types_too or not _is_for_type_checkers(child):
                yield child
                yield from _statements(child, for_types_too)


def _is_for_type_checkers(node: ast.AST) -> bool:
    return isinstance(node, ast.If) and isinstance(node.test, ast.Name) and node.test.id == "TYPE_CHECKING"


def reach(name: str) -> set[str]:
    """Return every module that importing `name` executes, transitively and including parent packages."""
    seen: set[str] = set()
    todo = [name]
    while todo:
        now = todo.pop()
        if now in seen:
            continue
        seen.add(now)
        if now in modules():
            todo.extend(imports(now))
        parent = now.rpartition(".")[0]
        if parent in modules():
            todo.append(parent)
    return seen


def below(prefix: str) -> list[str]:
    names = [n for n in sorted(modules()) if n == prefix or n.startswith(f"{prefix}.")]
    assert names, f"no module below {prefix}: the rule guards nothing"
    return names


def offenders(importers: list[str], *forbidden: str) -> list[str]:
    return [
        f"{importer} imports {name}"
        for importer in importers
        for name in sorted(imports(importer))
        if any(name == f or name.startswith(f"{f}.") for f in forbidden)
    ]


def test_charm_imports_only_the_file_and_socket_formats_from_lib():
    allowed = {
        "controller.api.interfaces",
        "controller.api.scopes",
        "controller.unit.backup_handover",  # Only a leaving unit with backups loads it.
        "controller.unit.control_client",
        "controller.unit.failure",
        "controller.unit.charm_settings",
        "controller.unit.confinement",
        "controller.unit.lxd_settings",
        "controller.plugins.compatibility",
        "controller.plugins.rollout",
        "controller.plugins.wheels",
        "dbaccessor",  # Only for its version.
        "dbaccessor.backup.work_folder",
        "dbaccessor.conf",
        "dbaccessor.epoch",
        "dbaccessor.errors",
        "dbaccessor.support.compatible_versions",
        "dbaccessor.support.files",
        "dbaccessor.support.majority",
        "dbaccessor.support.natural_order",
        "dbaccessor.support.sanitize",
        "dbaccessor.problems.catalogue",
        "dbaccessor.problems.problem",
        "dbaccessor.problems.status_line",
        "dbaccessor.status",
        "controller.unit.unix_http",
        "dbaccessor.state.backup_times",
        "dbaccessor.state.free_space",
        "controller.unit.hold",
        "controller.unit.planned_stop",
        "controller.unit.database_records",
        "controller.unit.job_databases",
        "controller.unit.old_storage",
        "dbaccessor.state.identity",
        "dbaccessor.state.reading",
        "dbaccessor.state.store",  # Only a unit that takes over old storage loads it.
        "dbaccessor.support.text.reader",
        "dbaccessor.support.text.times",
        "dbaccessor.support.text.yaml_text",
        "controller.api.external_ca",
        "dbaccessor.network.tls.grants",
        "dbaccessor.network.tls.signing",
        "dbaccessor.network.tls.cert_files",
    }
    taken = {n for m in below("src") for n in imports(m) if n.split(".")[0] in TREES}

    assert taken <= allowed


def test_neither_the_libraries_nor_localjuju_import_the_charm():
    assert offenders([*below("dbaccessor"), *below("controller"), *below("localjuju")], "src") == []


def test_no_two_parts_of_the_charm_import_each_other():
    """A part is a package or a top-level module. A cycle through several parts also counts."""
    needs = collections.defaultdict(set)
    for importer in below("src"):
        part = importer.split(".")[1]
        needs[part] |= {name.split(".")[1] for name in imports(importer) if name.startswith("src.")} - {part}

    assert "reconcile" in list(graphlib.TopologicalSorter(needs).static_order())


def test_no_import_cycle_between_modules_even_for_type_checkers():
    """A package may re-export names from its own modules."""
    needs = {
        importer: {name for name in imports(importer, True) & modules().keys() if not name.startswith(f"{importer}.")}
        for importer in modules()
    }

    assert len(list(graphlib.TopologicalSorter(needs).static_order())) == len(modules())


def test_each_workaround_names_its_versions_its_test_and_its_removal_condition():
    for name in below("dbaccessor.dqlite.workarounds")[1:]:
        *_, versions, test, end = ast.get_docstring(ast.parse(modules()[name].read_text())).splitlines()

        assert versions.startswith("Versions: ") and end.startswith("Remove when: "), name
        assert (ROOT / test.split()[1]).is_file(), name


# Agents and clients run on machines that are no controllers. They have neither libdqlite nor a dependency engine.
AFAR = [
    "controller.agentd",
    "controller.hactl.output",
    *(
        f"controller.api.{part}"
        for part in ("messages", "epoch", "dial", "connection", "interfaces", "client", "agent")
    ),
]


@pytest.mark.parametrize("package", AFAR)
def test_agents_and_clients_load_neither_dqlite_nor_the_dependency_engine(package: str):
    barred = (
        "dbaccessor.dqlite",
        "dbaccessor.client.aio.database",
        "dbaccessor.member.worker",
        "controller.engine",
        "cffi",
    )
    reached = {
        f"{entry} loads {name}"
        for entry in below(package)
        for name in reach(entry)
        if any(name == b or name.startswith(f"{b}.") for b in barred)
    }

    assert reached == set()


@pytest.mark.parametrize(
    "entry",
    [
        "dbaccessor.conf",
        "dbaccessor.support.files",
        "dbaccessor.support.majority",
        "dbaccessor.support.natural_order",
        "dbaccessor.support.sanitize",
        "dbaccessor.status",
        "controller.unit.unix_http",
        "dbaccessor.state.backup_times",
        "dbaccessor.state.free_space",
        "controller.unit.hold",
        "controller.unit.planned_stop",
        "dbaccessor.network.tls.signing",
        "dbaccessor.network.tls.cert_files",
    ],
)
def test_hooks_and_commands_load_neither_dqlite_nor_an_event_loop(entry: str):
    reached = {n for n in reach(entry) if n.startswith("dbaccessor.dqlite") or n in ("cffi", "asyncio")}

    assert reached == set()


@pytest.mark.parametrize("entry", ["controller.jobs.supervisor", "controller.jobs.runner"])
def test_the_processes_of_a_job_need_only_the_standard_library(entry: str):
    packages = {name.split(".")[0] for name in reach(entry)}

    assert packages - sys.stdlib_module_names == {"controller", "dbaccessor"}
