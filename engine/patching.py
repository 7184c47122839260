"""Applies a patch from `git diff --unified=0` at exactly its line numbers, so that a build needs no `patch` program."""

from __future__ import annotations

import re

from engine.errors import BuildError
from engine.sources import Files

_FILE = re.compile(rb"^--- a/(\S+)\n\+\+\+ b/\1\n", re.MULTILINE)
_HUNK = re.compile(rb"^@@ -\d+(?:,(\d+))? \+(\d+)(?:,(\d+))? @@.*\n((?:-.*\n)*)((?:\+.*\n)*)", re.MULTILINE)


def apply_all(patches: Files, files: Files) -> Files:
    """Return the files after all patches, in the order of their names."""
    for name in sorted(patches):
        files = apply(name, patches[name], files)
    return files


def apply(name: str, patch: bytes, files: Files) -> Files:
    """Return the patched files. Raises BuildError if the patch does not fit."""
    _description, *sections = _FILE.split(patch)
    if not sections:
        raise BuildError(f"{name} changes no file: write it with `git diff --unified=0`, with Unix line ends")
    patched = dict(files)
    for path, hunks in zip(map(bytes.decode, sections[::2]), sections[1::2], strict=True):
        if path not in patched:
            raise BuildError(f"{name} changes {path}, which the source lacks: SQLite's patches go into patches/sqlite")
        lines = patched[path].splitlines(keepends=True)
        for old_count, new_start, new_count, minus, plus in _HUNK.findall(hunks):
            removed = [line[1:] for line in minus.splitlines(keepends=True)]
            added = [line[1:] for line in plus.splitlines(keepends=True)]
            # A hunk that adds nothing names the line before it.
            start = int(new_start) - bool(added)
            is_whole = (len(removed), len(added)) == (int(old_count or 1), int(new_count or 1))
            if not is_whole or lines[start : start + len(removed)] != removed:
                raise BuildError(f"{name} does not fit {path}:{start + 1}: write it again with `git diff --unified=0`")
            lines[start : start + len(removed)] = added
        patched[path] = b"".join(lines)
    return patched
