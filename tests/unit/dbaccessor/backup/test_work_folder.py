"""Which work directories a backup deletes before it starts."""

import shutil

from dbaccessor.backup import work_folder


def test_only_the_folder_of_a_killed_command_is_deleted(tmp_path):
    foreign = tmp_path / ".partial-download"
    foreign.mkdir()

    with work_folder.inside(tmp_path) as running:
        (running / "backup.tar").touch()
        shutil.copytree(running, tmp_path / ".partial-killed")  # A kill leaves the same files, without the lock.
        with work_folder.inside(tmp_path) as new:
            assert set(tmp_path.iterdir()) == {foreign, running, new}

    assert list(tmp_path.iterdir()) == [foreign]
