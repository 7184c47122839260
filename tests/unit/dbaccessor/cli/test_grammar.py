"""How `dbaccessor` finds its state directory, and which hactl options it accepts."""

from __future__ import annotations

import shlex

import pytest

from dbaccessor.cli import dispatch, entry_point, grammar


@pytest.fixture
def parse(monkeypatch, tmp_path):
    """Parse a command line, in a working directory that contains the directory `dir` and the file `old.tar`."""
    (tmp_path / "dir").mkdir()
    (tmp_path / "old.tar").touch()
    monkeypatch.chdir(tmp_path)

    def parse(line, variable=""):
        found = []
        monkeypatch.setenv(grammar.DIRECTORY_VARIABLE, variable)
        monkeypatch.setattr(dispatch, "_execute", found.append)
        entry_point.main(shlex.split(line))
        return {name: value if value is None else str(value) for name, value in vars(found[0]).items()}

    return parse


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("status", {"directory": "env"}),
        ("restore ' new\r' a.tar", {"directory": "new"}),
        ("status missing", {"directory": "missing"}),
        ("--state-dir dir status", {"directory": "dir"}),
        ("status --state-dir dir", {"directory": "dir"}),
        ("sql dir", {"directory": "dir", "statement": None}),
        ("sql 'SELECT 1'", {"directory": "env", "statement": "SELECT 1"}),
        (f"sql 'SELECT {'1' * 5000}'", {"directory": "env"}),
        ("sql dir --write --yes --namespace shop VACUUM", {"directory": "dir", "statement": "VACUUM"}),
        ("sql --namespace shop", {"database": "shop"}),
        ("backup a.tar", {"directory": "env", "file": "a.tar"}),
        ("restore new --put-aside a.tar", {"directory": "new", "file": "a.tar"}),
        ("restore a.tar --into new", {"directory": "new", "file": "a.tar"}),
        ("recover --yes", {"directory": "env", "apply": "True"}),
        ("recover gone --into dir other", {"directory": "gone", "more": "['other']", "into": "dir"}),
    ],
    ids=lambda value: str(value)[:40],
)
def test_directory_comes_from_an_argument_an_option_or_the_variable(parse, line, expected):
    assert expected.items() <= parse(line, "env").items()


@pytest.mark.parametrize(
    ("line", "variable", "said"),
    [
        ("status", "", "or set DBACCESSOR_DIRECTORY"),
        ("backup a.tar", "", "or set DBACCESSOR_DIRECTORY"),
        ("sql 'SELECT 1'", "", "specify the member's state directory first"),
        ("sql .tables", "", "specify the member's state directory first"),
        ("restore a.tar --into ''", "env", "the state directory argument is empty"),
        ("backup dir", "", "after the directory dir"),
        ("serve dir --members a b c", "", "separate the members with commas"),
        ("backup dir", "env", "include a file name"),
        ("backup missing/", "env", "or add --keep N"),
        ("backup missing --keep 3", "env", "create or mount it"),
        ("backup dir --keep 0", "env", "at least 1"),
        ("backup dir --keep 1 --check", "env", "not allowed with"),
        ("status dir more", "", "unrecognized arguments: more"),
        ("status dir --what", "", "unrecognized arguments: --what"),
        ("restore old.tar dir", "", "specify the state directory first, then the file"),
        ("restore dir a.tar --into other", "", "two directories were given"),
    ],
)
def test_unclear_directory_is_a_usage_error(parse, capsys, line, variable, said):
    with pytest.raises(SystemExit, match="2"):
        parse(line, variable)

    assert said in capsys.readouterr().err
