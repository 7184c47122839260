"""The mode that a controller.conf implies, and the table of per-mode rules."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

from dbaccessor import conf, modes, ownconf
from dbaccessor.modes import Mode, Rule
from dbaccessor.standalone import settings
from dbaccessor.standalone.process import member_conf


def parse(keys: str) -> conf.ControllerConf:
    return conf.parse(f"controller-id: '0'\ngeneration: 1\n{keys}")


def rules_of(keys: str) -> set[Rule]:
    return set(filter(parse(keys).has_rule, Rule))


@pytest.mark.parametrize(
    ("keys", "mode"),
    [
        ("application: controller", Mode.CHARM),
        ("", Mode.IN_PROCESS),
        ("application: ''\nchanges: null", Mode.IN_PROCESS),
        ("application: ''\nchanges: {}", Mode.STANDALONE),
    ],
)
def test_two_keys_give_the_mode_and_its_rules(keys: str, mode: Mode):
    assert parse(keys).mode is mode
    assert rules_of(keys) == {rule for rule in Rule if mode in modes.RULES[rule]}


def test_units_file_that_serve_has_rewritten_keeps_the_charms_rules_and_counts_unlisted_members():
    both = "application: controller\nchanges: {}"
    added = {Rule.COUNT_UNLISTED_MEMBERS, Rule.FORGET_UNLISTED_ADDRESSES}

    assert parse(both).mode is Mode.CHARM
    assert rules_of(both) == rules_of("application: controller") | added


def test_last_writer_determines_the_mode(tmp_path: Path):
    members = {"a": "127.0.0.1"}

    member_conf.write(settings.parse(tmp_path, "127.0.0.1", members), tmp_path, found=False)

    assert conf.parse((tmp_path / conf.FILE_NAME).read_text()).mode is Mode.STANDALONE
    assert ownconf.write(tmp_path, "a", members, cluster=settings.DEFAULT_CLUSTER).mode is Mode.IN_PROCESS


def calls_a_member_a_controller(source: str) -> bool:
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    texts = [str(node.value) for node in nodes if isinstance(node, ast.Constant) and node not in docstrings]
    return any(re.search(r"this controller\b|\bcontrollers? (%s|$)", text) for text in texts)


def test_messages_that_a_user_of_connect_sees_do_not_say_controller():
    sources = {path: path.read_text() for path in Path(modes.__file__).parent.rglob("*.py")}
    suspects = {path: text for path, text in sources.items() if re.search(r'(?<!")"[^"\n]*controller[ s\'"]', text)}

    found = {path.stem for path, text in suspects.items() if calls_a_member_a_controller(text)}

    # These texts are for the charm, for DbAccessor, or for a metric's description.
    assert found == {
        "authority",
        "metrics",
        "signing",
    }
