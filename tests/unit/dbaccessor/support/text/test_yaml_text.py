"""Errors in YAML name the line, and quote no password."""

import pytest

from controller.api.client import entries
from dbaccessor.support.text import yaml_text

VALUES = [
    "*hunter2",
    "!hunter2 x",
    "'hunter2",
    "hunter2: x: y",
    "[hunter2",
    "!!int hunter2",
    "!!float",
    "@hunter2",
    '"\\hunter2"',
]


@pytest.mark.parametrize("value", VALUES)
def test_the_clients_store_quotes_no_password(value):
    with pytest.raises(entries.BadStore, match="not valid YAML") as raised:
        entries.parse(f"controllers:\n  a:\n    password: {value}\n", entries.Account)

    assert "unter2" not in str(raised.value)


def test_the_error_names_the_line():
    with pytest.raises(yaml_text.NotYaml, match="on line 2: mapping values are not allowed"):
        yaml_text.load("a: 1\nb: c: d\n")


def test_a_tab_is_named():
    with pytest.raises(yaml_text.NotYaml, match="line 2: it contains a tab"):
        yaml_text.load("a:\n\tb: 1")


@pytest.mark.parametrize("form", ["[{}]", "{{<<: [{}]}}"], ids=["lists", "merge keys"])
def test_aliases_that_expand_without_bound_are_refused(form):
    levels = [f"a{n + 1}: &a{n + 1} " + form.format(", ".join([f"*a{n}"] * 9)) for n in range(20)]

    with pytest.raises(yaml_text.NotYaml, match="aliases expand"):
        yaml_text.load("\n".join(["a0: &a0 {k: v}", *levels]))


def test_ordinary_aliases_are_expanded():
    assert yaml_text.load("a: &a {k: 1}\nb: {<<: *a, l: 2}") == {"a": {"k": 1}, "b": {"k": 1, "l": 2}}
