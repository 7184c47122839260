"""A member list that is lost before it reaches `dbaccessor serve` does not start a single-member cluster."""

import pytest

from dbaccessor import errors
from dbaccessor.cli import grammar, serve_arguments


@pytest.fixture
def parse(tmp_path, monkeypatch):
    def parse(words, variables):
        for name, value in {"DBACCESSOR_DIRECTORY": "data", "DBACCESSOR_ADDRESS": "db1", **variables}.items():
            monkeypatch.setenv(name, value)
        return serve_arguments.parse(grammar.make_parser().parse_args(["serve", *words]))

    monkeypatch.chdir(tmp_path)
    return parse


@pytest.mark.parametrize(
    ("words", "variables", "cause"),
    [
        ([], {"DBACCESSOR_MEMBERS": "", "DBACCESSOR_SECRET": __file__}, "empty or truncated"),
        ([], {"DBACCESSOR_SECRET": __file__}, "`members` is not set"),
        (["--members", "db1,"], {}, "empty or truncated"),
        (["--members", "db1", "db2"], {}, "'db2' would override DBACCESSOR_DIRECTORY"),
        (["--members", "db2", "--members", "db1"], {}, "more than once"),
        ([], {"\ufeffDBACCESSOR_MEMBERS": "db1,db2"}, "rename it to DBACCESSOR_MEMBERS"),
        ([], {"DBACCESSOR_CLUSTER": "shop DBACCESSOR_MEMBERS=db1,db2"}, "contains DBACCESSOR_MEMBERS"),
        ([], {"dbaccessor_members": "db1,db2"}, "rename it to DBACCESSOR_MEMBERS"),
        ([], {"DBACESSOR_MEMBERS": "db1,db2"}, "rename it to DBACCESSOR_MEMBERS"),
    ],
)
def test_mistake_is_refused_unless_the_member_has_run_before(parse, tmp_path, words, variables, cause):
    with pytest.raises(errors.Refused, match=cause):
        parse(words, variables)

    for directory in ("data", "db2"):
        (tmp_path / directory / "dqlite").mkdir(parents=True)
        (tmp_path / directory / "dqlite" / "metadata1").touch()
    assert parse(words, variables).members == (("db1", "db1"),)


def test_variables_may_have_quotes_and_carriage_returns(parse):
    given = {"DIRECTORY": "data", "MEMBERS": "db1,db2", "PORT": "9", "SECRET": "", "LOG_LEVEL": "Info"}
    clean = parse([], {f"DBACCESSOR_{name}": value for name, value in given.items()})

    assert parse([], {f"DBACCESSOR_{name}": f'"{value}"\r' for name, value in given.items()}) == clean


def test_without_a_secret_an_empty_list_means_one_member(parse):
    assert parse([], {"DBACCESSOR_MEMBERS": ""}).members == (("db1", "db1"),)
