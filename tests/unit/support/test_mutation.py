"""How `tox -e mutation` interprets a test run, and whether its list of changes still matches the source."""

from __future__ import annotations

import ast
import builtins
import re
import shutil
import symtable
from pathlib import Path

import pytest

from mutation import __main__ as mutation
from mutation.change import Change
from mutation.changes import CHANGES

ROOT = Path(__file__).parents[3]
REPORT = '<testsuites><testsuite><testcase><{} message="{}"/></testcase></testsuite></testsuites>'


@pytest.mark.parametrize("change", CHANGES, ids=lambda change: change.breaks)
def test_a_known_bad_change_names_what_exists(change: Change):
    """If something was renamed, rename it in tests/support/mutation/changes/ too."""
    file, _, test = change.test.partition("::")
    name = re.escape(change.where.rpartition(":")[2].rpartition(".")[2])

    if change.is_in_c:
        assert (ROOT / change.where).read_text().count(change.old) == 1
    else:
        code = mutation.module_file(ROOT, change.where).read_text()
        assert re.search(rf"(def|class) {name}\b|^(    )?{name}\b.* = ", code, re.M)
    assert f"def {test.partition('[')[0]}(" in (ROOT / file).read_text()


def test_a_known_bad_change_uses_only_names_of_its_module():
    """A NameError in another process would fail the test, and so count as a caught bug."""
    for change in (change for change in CHANGES if not change.is_in_c):
        code = mutation.module_file(ROOT, change.where).read_text() + mutation.changed_end(change)
        table = symtable.symtable(code, change.where, "exec")
        defined = {symbol.get_name() for symbol in table.get_symbols() if symbol.is_local()}

        assert (
            set(global_names(table)) - defined - {"__file__", "__conditional_annotations__", *dir(builtins)} == set()
        ), change.breaks


def test_a_changed_function_accepts_the_arguments_of_the_original():
    """A TypeError in another process, or one that the product catches, would also count as a caught bug."""
    stale = []
    for change in (change for change in CHANGES if not change.is_in_c):
        original = parameters(mutation.module_file(ROOT, change.where).read_text(), change.where.partition(":")[2])
        changed = parameters(mutation.changed_end(change), "changed")
        if original and changed and not accepts(changed, original):
            stale.append(change.breaks)

    assert stale == []


def parameters(code, qualified_name):
    """Return the parameters of a function, method or named lambda, or None if the name stands for something else."""
    node = ast.parse(code)
    for name in qualified_name.split("."):
        children = getattr(node, "body", ())
        definitions = {child.name: child for child in children if hasattr(child, "name")}
        definitions |= {ast.unparse(c.targets[0]): c.value for c in children if isinstance(c, ast.Assign)}
        node = definitions.get(name)
    return node.args if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda) else None


def accepts(changed, original):
    """Return whether `changed` takes every argument that `original` takes, and requires no more of them."""
    needed, offered = (len(each.posonlyargs + each.args) for each in (original, changed))
    takes_positional = changed.vararg or (not original.vararg and offered >= needed)
    names = {parameter.arg for parameter in changed.args + changed.kwonlyargs}
    takes_keywords = changed.kwarg or all(parameter.arg in names for parameter in original.kwonlyargs)
    required = original.kw_defaults.count(None) + needed - len(original.defaults)
    return takes_positional and takes_keywords and offered - len(changed.defaults) <= required


def global_names(table):
    yield from (symbol.get_name() for symbol in table.get_symbols() if symbol.is_global())
    for child in table.get_children():
        yield from global_names(child)


@pytest.mark.parametrize(
    ("status", "report", "word"),
    [
        (0, REPORT.format("properties", ""), "MISSED"),
        (1, REPORT.format("failure", "AssertionError: assert 1 == 2"), "caught"),
        (1, REPORT.format("failure", "Failed: DID NOT RAISE"), "caught"),
        (1, REPORT.format("failure", "NameError: name &quot;originl&quot; is not defined"), "BROKEN"),
        (1, REPORT.format("error", "failed on setup"), "BROKEN"),
        (2, REPORT.format("error", "collection failure"), "BROKEN"),
        (5, "", "BROKEN"),
    ],
)
def test_only_a_test_that_fails_by_itself_has_caught_a_change(status: int, report: str, word: str):
    assert mutation.verdict(status, report).word == word


def test_mutation_affects_every_importer_and_is_reverted(tmp_path: Path):
    rule, user = tmp_path / "lib" / "rule.py", tmp_path / "test_rule.py"
    rule.parent.mkdir()
    shutil.copy(ROOT / "pyproject.toml", tmp_path)  # It keeps pytest from loading plugins that take seconds.
    rule.write_text("def allowed(age):\n    return age >= 18\n")
    user.write_text("from rule import allowed\n\ndef test_a_child():\n    assert not allowed(7)\n")
    change = Change("children are let in", "rule:allowed", "lambda age: original(age) or age < 18", "test_rule.py")

    assert mutation.attempt(tmp_path, change).word == "caught"
    assert rule.read_text() == "def allowed(age):\n    return age >= 18\n"
