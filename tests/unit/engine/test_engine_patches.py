"""scripts/patches converts patches to a git repository and back."""

import subprocess

import pytest
from engine import patching
from engine.errors import BuildError

import engine_patches

pytestmark = pytest.mark.needs("git")

PINNED = {"x.c": b"int first(void)\n{\nerr:\n\treturn 1;\n}\n"}
CHANGED = PINNED["x.c"].replace(b"1", b"2")


def git(repository, *words):
    identity = ["-c", "user.name=test", "-c", "user.email=", "-c", "commit.gpgsign=false"]
    subprocess.run(["git", *identity, *words], cwd=repository, check=True)


def commit(repository, name, content, last_line):
    (repository / name).write_bytes(content)
    git(repository, "add", name)
    git(repository, "commit", "-m", f"x: change\n\nThe reason.\n\nTest: t.py\n{last_line}")


def read(patches):
    return {file.name: file.read_bytes() for file in patches.iterdir()}


@pytest.fixture
def folders(tmp_path):
    patches, repository = tmp_path / "patches", tmp_path / "repository"
    engine_patches.check_out(PINNED, patches, repository)
    commit(repository, "x.c", CHANGED, "Patch: 0005-two.patch")
    engine_patches.export(PINNED, patches, repository)
    return patches, repository


def test_a_commit_becomes_a_patch_that_names_its_function_and_survives_a_round_trip(folders, tmp_path):
    patches, _ = folders
    exported = read(patches)

    engine_patches.check_out(PINNED, patches, tmp_path / "second")
    engine_patches.export(PINNED, patches, tmp_path / "second")

    assert read(patches) == exported
    assert b"@@ int first(void)\n" in exported["0005-two.patch"]
    assert patching.apply_all(exported, PINNED) == {"x.c": CHANGED}


def test_export_deletes_the_patch_of_a_dropped_commit(folders, capsys):
    patches, repository = folders
    git(repository, "reset", "--hard", "pinned")

    engine_patches.export(PINNED, patches, repository)

    assert read(patches) == {}
    assert "deleted 0005-two.patch" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("slip", "message"),
    [
        (lambda _, repository: (repository / "x.c").write_text(""), "not committed"),
        (lambda _, repository: git(repository, "checkout", "pinned"), "no branch"),
        (lambda _, repository: (repository / "y.h").touch(), "new file y.h"),
        (lambda _, repository: commit(repository, "x.c", b"a\n", ""), "names no file"),
        (lambda _, repository: commit(repository, "x.c", b"a\n", "Patch: 0004-a.patch"), "renumber"),
        (lambda _, repository: commit(repository, "y.c", b"a\n", "Patch: 0006-a.patch"), "existing files"),
        (lambda patches, _: (patches / "0006-pulled.patch").touch(), "has changed since"),
    ],
)
def test_export_refuses_a_mistake_and_keeps_the_patches(folders, slip, message):
    slip(*folders)
    before = read(folders[0])

    with pytest.raises(BuildError, match=message):
        engine_patches.export(PINNED, *folders)

    assert read(folders[0]) == before


def test_check_out_keeps_an_existing_repository(folders):
    with pytest.raises(BuildError, match="exists"):
        engine_patches.check_out(PINNED, *folders)
