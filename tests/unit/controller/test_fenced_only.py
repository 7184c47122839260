"""Checks in the source code that single-instance workers write only to fenced databases."""

from __future__ import annotations

import ast
import inspect
import sys
from collections.abc import Iterator
from types import ModuleType

import pytest

from controller.controllerd import manifolds
from controller.controllerd.model_workers import manifolds as model_manifolds

TABLES = (manifolds, model_manifolds)


def starts(table: ModuleType) -> Iterator[ast.FunctionDef]:
    """Return the table's start functions for the workers that is_responsible wraps."""
    tree = ast.parse(inspect.getsource(table))
    functions = {node.name: node for node in tree.body if isinstance(node, ast.FunctionDef)}
    for node in ast.walk(tree):
        if isinstance(node, ast.Call) and ast.unparse(node.func).startswith(("once", "is_responsible(")):
            names = {name.id for name in ast.walk(node) if isinstance(name, ast.Name)}
            yield from (functions[name] for name in sorted(names & set(functions)))


def single_instance() -> dict[str, ast.AST]:
    """Return the syntax tree of each start function, and of the module of the worker that it returns."""
    found: dict[str, ast.AST] = {}
    for table in TABLES:
        for start in starts(table):
            assert start.returns is not None
            worker = getattr(table, ast.unparse(start.returns))
            found[start.name] = start
            found[worker.__name__] = ast.parse(inspect.getsource(sys.modules[worker.__module__]))
    return found


def is_read_only(call: ast.Call) -> bool:
    return "read_only=True" in map(ast.unparse, call.keywords)


def unfenced(tree: ast.AST) -> list[str]:
    """Each `.database(...)` or `_database(...)` that is neither fenced nor used for just one read-only transaction."""
    calls = [
        (getattr(node.func, "attr", getattr(node.func, "id", "")), node)
        for node in ast.walk(tree)
        if isinstance(node, ast.Call)
    ]
    kept = {id(arg) for name, call in calls if name == "fenced" for arg in call.args}
    kept |= {id(call.func.value) for name, call in calls if name == "run" and is_read_only(call)}
    return [ast.unparse(call) for name, call in calls if name in ("database", "_database") and id(call) not in kept]


def test_scan_finds_every_single_instance_worker():
    workers = {name for name in single_instance() if not name.startswith("_")}

    assert workers == {
        "AddressSetter",
        "AgentCensus",
        "PresenceExpiry",
        "SpaceUpdater",
        "Pruner",
        "Undertaker",
        "ComputeProvisioner",
    }


@pytest.mark.parametrize("name", sorted(single_instance()))
def test_single_instance_workers_fence_every_database_they_write_to(name: str):
    assert unfenced(single_instance()[name]) == []


def test_scan_finds_an_unfenced_database():
    tree = ast.parse("held.fenced(a.database(x)); held.fenced(_database(get)); kept = a.database(y), _database(get)")

    assert unfenced(tree) == ["a.database(y)", "_database(get)"]


def test_scan_accepts_an_unfenced_read_but_no_write():
    tree = ast.parse("a.database(x).run(read, read_only=True); a.database(y).run(write)")

    assert unfenced(tree) == ["a.database(y)"]
