"""The membership commands suggest an alternative where they are not supported."""

from __future__ import annotations

import os

import pytest

from dbaccessor import ownconf
from dbaccessor.cli import entry_point
from dbaccessor.standalone import settings
from dbaccessor.standalone.process import member_conf
from samples import awkward_content
from samples.situations import NAMED


@pytest.mark.parametrize(
    ("words", "under_the_charm", "in_a_program"),
    [
        (["add-member", "10.0.0.4"], "juju add-unit", "ownconf.write"),
        (["remove-member", "1"], "juju remove-unit", "ownconf.write"),
        (["replace-member", "1", "10.0.0.4"], "juju remove-unit --force", "ownconf.write"),
        (["rebuild"], "rebuild-cluster", "DbAccessor.rebuild"),
    ],
)
def test_command_names_what_manages_these_members(tmp_path, monkeypatch, capsys, words, under_the_charm, in_a_program):
    def run(name, status):
        monkeypatch.setenv("DBACCESSOR_DIRECTORY", str(tmp_path / name))
        assert entry_point.main(words) == status
        return capsys.readouterr().err

    (tmp_path / "unit").mkdir()
    (tmp_path / "unit" / "controller.conf").write_text(ownconf.render(NAMED))
    ownconf.write(tmp_path / "program", "0", {"0": "10.0.0.1"}, cluster="c")
    member_conf.write(settings.parse(tmp_path / "stopped", "127.0.0.1", ()), tmp_path / "stopped", found=True)

    assert under_the_charm in run("unit", 1)
    assert in_a_program in run("program", 1)
    assert "no member is running" in run("stopped", 5)
    assert "no member is running" in run("missing", 5)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.parametrize("directory", ["new/data", "empty", "volume"])
@pytest.mark.parametrize("words", [["restore", "b.tar"], ["import", "a.sqlite"]])
def test_root_creates_no_file_if_another_user_runs_the_service(tmp_path, capsys, directory, words):
    awkward_content.write(tmp_path / "a.sqlite", "CREATE TABLE t (a)")
    (tmp_path / "empty").mkdir()
    ownconf.write(tmp_path / "volume", "127.0.0.1", {"127.0.0.1": "127.0.0.1"}, cluster="c")
    for path in (tmp_path, tmp_path / "empty", tmp_path / "volume" / "controller.conf"):
        os.chown(path, 65534, 65534)
    before = set(tmp_path.rglob("*"))
    file = str(tmp_path / words[1])

    assert entry_point.main([words[0], str(tmp_path / directory), file, "--member", "127.0.0.1"]) == 1

    assert "run this command as the user that owns" in capsys.readouterr().err
    assert set(tmp_path.rglob("*")) == before
