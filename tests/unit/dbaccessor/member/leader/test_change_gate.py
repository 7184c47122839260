"""No code bypasses the gate. tests/functional/dbaccessor/member/test_change_gate.py tests the gate itself."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import dbaccessor
from dbaccessor.member.leader import change_gate

ROOT = Path(dbaccessor.__file__).parents[2]
SOURCES = {path: path.read_text() for folder in ("lib", "src") for path in (ROOT / folder).rglob("*.py")}
CHANGES = {"ADD", "ASSIGN", "REMOVE"}


def may_request_a_change(node: ast.AST) -> bool:
    """Return whether this names the type of a change, or builds a request without naming its type."""
    if isinstance(node, ast.Call) and ast.unparse(node.func) in ("Request", "wire.Request"):
        return not node.args or not re.match(r"(wire\.)?RequestType\.[A-Z]", ast.unparse(node.args[0]))
    return isinstance(node, ast.Attribute) and node.attr in CHANGES


def test_only_the_gate_builds_requests_that_change_members():
    users = {path: text for path, text in SOURCES.items() if re.search(r"\bwire\b", text)}

    builders = {path for path, text in users.items() if any(map(may_request_a_change, ast.walk(ast.parse(text))))}

    assert builders == {Path(change_gate.__file__)}


def test_libdqlite_is_never_told_to_change_roles_itself():
    calls = re.compile(r"dqlite_node_(handover|enable_role_management)|dqlite_server_")

    assert [path for path, text in SOURCES.items() if calls.search(text)] == []
