"""A mistyped path never puts the data in the wrong directory."""

import pytest

from dbaccessor import errors
from dbaccessor.standalone import paths

CLEANED = ['"{}/db"', "'{}/db'", "{}/db\r", "\ufeff{}/db", " {}/db \n", '"~/db"']
REFUSED = {
    "$STATE/db": "unexpanded variable",
    "{}/${{NAME}}": "unexpanded variable",
    "%S/db": "unexpanded variable",
    "{}/db-%i": "unexpanded variable %i",
    "`pwd`/db": "unexpanded variable",
    "{}/db --members db1,db2": "part of a command line",
    "{}/db,": "part of a command line",
    "{}/db\\": "part of a command line",
    "{}/db # the data": "contains a comment",
    "file://{}/db": "is a URL",
    "{}/a\r/db": "invisible character",
    '"{}"/db': "stray quote",
    "[{}/db]": "bracket",
}


@pytest.fixture(autouse=True)
def _at_home(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))


@pytest.mark.parametrize("form", [*CLEANED, "~/db"])
def test_directory_is_cleaned(tmp_path, form):
    assert paths.directory(form.format(tmp_path)) == tmp_path / "db"


@pytest.mark.parametrize(("form", "cause"), REFUSED.items())
def test_suspicious_directory_is_refused(tmp_path, form, cause):
    with pytest.raises(errors.Refused, match=cause):
        paths.directory(form.format(tmp_path))


@pytest.mark.parametrize("form", [*CLEANED, *REFUSED])
def test_directory_that_an_earlier_version_made_stays_in_use(tmp_path, form):
    literal = tmp_path / form.format(tmp_path)
    literal.mkdir(parents=True)
    (literal / "controller.conf").touch()

    assert paths.directory(form.format(tmp_path)).resolve() == literal
