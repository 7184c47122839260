"""Turns the engine's patches into a git repository with one commit for each, and its commits back into patches."""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
from pathlib import Path

from engine import cache, download, patching, recipe, sources
from engine.errors import BuildError
from engine.sources import Files

ROOT = Path(__file__).parents[1]

_SUBJECT = b"Subject: [PATCH] "
_NAME = re.compile(rb"^Patch: (\d{4}-[\w-]+\.patch)$\n?", re.MULTILINE)
# This git setting stores the checksum of the patches that the repository was created from, or last exported.
_KNOWN_PATCHES = "engine.patches"
_AUTHOR = ("-c", "user.name=HA Controller", "-c", "user.email=")


def check_out(files: Files, patches: Path, repository: Path) -> None:
    """Create `repository`, with `files` at the tag `pinned` and one commit for each patch in `patches`."""
    if repository.exists():
        raise BuildError(f"{repository} exists, and may hold your work: delete it, or name another folder")
    texts = _read(patches)
    patching.apply_all(texts, files)
    repository.mkdir(parents=True)
    _git(repository, "init", "--initial-branch=main")
    # With git's rules for C, a hunk header names its function rather than a label inside it.
    _write({".git/info/attributes": b"* diff=cpp -text\n"}, repository)
    _commit(repository, files, b"The pinned source")
    _git(repository, "tag", "pinned")
    for name, patch in texts.items():
        patched = patching.apply(name, patch, files)
        message = patch.partition(b"\ndiff --git ")[0].removeprefix(_SUBJECT)
        changed = {path: content for path, content in patched.items() if content != files[path]}
        _commit(repository, changed, message + f"Patch: {name}\n".encode())
        files = patched
    _git(repository, "config", _KNOWN_PATCHES, sources.checksum_of(texts))


def export(files: Files, patches: Path, repository: Path) -> None:
    """Replace the patches with the commits after the tag `pinned`. Writes nothing unless they apply to `files`."""
    if not (repository / ".git").exists():
        raise BuildError(f"{repository} is not a git repository: create it with `scripts/patches checkout`")
    if not _git(repository, "branch", "--show-current"):
        raise BuildError(
            f"{repository} is on no branch, so patches would be lost: finish the rebase, or switch to main"
        )
    if _git(repository, "status", "--porcelain", "--untracked-files=no"):
        raise BuildError(f"{repository} has changes that are not committed: commit them")
    if added := _git(repository, "ls-files", "--others", "--exclude-standard", "*.[ch]").decode().splitlines():
        raise BuildError(f"{repository} has the new file {added[0]}, which no patch can add: move it to engine/src")
    old = _read(patches)
    if _git(repository, "config", "--default=", _KNOWN_PATCHES).decode().strip() != sources.checksum_of(old):
        raise BuildError(
            f"{patches} has changed since {repository} was made, or `--sqlite` is wrong. If you have edited a patch,"
            " undo that with `git restore`. After a pull, check out into another folder, and bring your commits there"
            " with `git fetch` and `git cherry-pick`"
        )
    new: Files = {}
    for commit in _git(repository, "rev-list", "--reverse", "pinned..HEAD").decode().split():
        name, patch = _patch_of(repository, commit)
        if new and name <= max(new):
            raise BuildError(f"{name} follows {max(new)}, but patches apply in the order of their names: renumber it")
        new[name] = patch
    patching.apply_all(new, files)
    _write(new, patches)
    for name in old.keys() - new.keys():
        (patches / name).unlink()
        print(f"patches: deleted {name}, because no commit names it", file=sys.stderr)
    _git(repository, "config", _KNOWN_PATCHES, sources.checksum_of(new))


def _patch_of(repository: Path, commit: str) -> tuple[str, bytes]:
    message = _git(repository, "log", "-1", "--format=%B", commit)
    name = _NAME.search(message)
    if name is None:
        raise BuildError(f"commit {commit[:12]} names no file: end its message with a line `Patch: 0123-name.patch`")
    diff = _git(repository, "diff", "--unified=0", "--full-index", f"{commit}^", commit)
    return name[1].decode(), _SUBJECT + _NAME.sub(b"", message).strip() + b"\n\n" + diff


def _commit(repository: Path, files: Files, message: bytes) -> None:
    _write(files, repository)
    _git(repository, "add", "--all", "--force")
    _git(repository, *_AUTHOR, "commit", "--cleanup=verbatim", "--message", message.decode())


def _git(repository: Path, *arguments: str) -> bytes:
    """Run git without the user's configuration, which would change the text of a diff."""
    environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
    result = subprocess.run(["git", *arguments], cwd=repository, env=environment, capture_output=True, check=False)
    if result.returncode:
        raise BuildError(f"git failed in {repository}: {result.stderr.decode(errors='replace').strip()}")
    return result.stdout


def _read(patches: Path) -> Files:
    return {file.name: file.read_bytes() for file in sorted(patches.glob("*.patch"))}


def _write(files: Files, folder: Path) -> None:
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)


def main() -> None:
    commands = {"checkout": check_out, "export": export}
    parser = argparse.ArgumentParser(prog="scripts/patches", description=__doc__)
    parser.add_argument("command", choices=commands, help="make the repository, or write the patches back from it")
    parser.add_argument("folder", nargs="?", type=Path, help="default: a folder in build/patched")
    parser.add_argument("--sqlite", action="store_true", help="work on SQLite instead of libdqlite")
    parser.add_argument("--fallback-sqlite", action="store_true", help="work on the fallback SQLite instead")
    options = parser.parse_intermixed_args()
    source = sources.SQLITE if options.sqlite else sources.LIBDQLITE
    source = sources.FALLBACK_SQLITE if options.fallback_sqlite else source
    patches = ROOT / "engine" / recipe.SQLITE_PATCHES.get(source, "patches")
    name = "libdqlite" if source == sources.LIBDQLITE else patches.name
    repository = options.folder or ROOT / "build/patched" / name
    try:
        commands[options.command](download.obtain(source, cache.folder()), patches, repository)
    except (BuildError, OSError) as problem:
        sys.exit(f"patches: {problem}")
    print(repository if options.command == "checkout" else patches)


if __name__ == "__main__":
    main()
