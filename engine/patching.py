"""Applies a patch at exactly its line numbers, so that a build needs no `patch` program.

A patch has no context lines. Instead, its `index` lines have git's checksum of each file before and after the change.
"""

from __future__ import annotations

import hashlib
import re

from engine.errors import BuildError
from engine.sources import Files

_SECTION = re.compile(rb"^diff --git .*\n", re.MULTILINE)
_HEADER = re.compile(rb"index (\w{40})\.\.(\w{40}) \d+\n--- a/(\S+)\n\+\+\+ b/\3\n")
_HUNK = re.compile(rb"^@@ -\S+ \+(\d+)\S* @@.*\n((?:-.*\n)*)((?:\+.*\n)*)", re.MULTILINE)
_REMEDY = "generate patches with scripts/patches (see docs/contribute/patches.md)"


def apply_all(patches: Files, files: Files) -> Files:
    """Return the files after all patches, in the order of their names."""
    for name in sorted(patches):
        files = apply(name, patches[name], files)
    return files


def apply(name: str, patch: bytes, files: Files) -> Files:
    """Return the patched files. Raises BuildError unless the patch was made for exactly these files."""
    _description, *sections = _SECTION.split(patch)
    if not sections:
        raise BuildError(f"{name} does not change any file: {_REMEDY}")
    patched = dict(files)
    for section in sections:
        header = _HEADER.match(section)
        if header is None:
            raise BuildError(
                f"{name} must modify only existing files, include checksums and use Unix line endings: {_REMEDY}"
            )
        before, after, path = map(bytes.decode, header.groups())
        if path not in patched:
            raise BuildError(
                f"{name} changes {path}, which is not in the source: SQLite patches belong in patches/sqlite"
            )
        if checksum_of(patched[path]) != before:
            raise BuildError(
                f"{name} was made for a different version of {path}, or on top of different patches: {_REMEDY}"
            )
        result = _apply_hunks(section, patched[path])
        if result is None or checksum_of(result) != after:
            raise BuildError(f"{name} has hunks for {path} that do not match its checksums: {_REMEDY}")
        patched[path] = result
    return patched


def checksum_of(content: bytes) -> str:
    """Return what `git hash-object` prints."""
    return hashlib.sha1(b"blob %d\0%b" % (len(content), content), usedforsecurity=False).hexdigest()


def _apply_hunks(section: bytes, content: bytes) -> bytes | None:
    """Return the new content, or None if a hunk removes lines that are not there."""
    lines = content.splitlines(keepends=True)
    for new_start, minus, plus in _HUNK.findall(section):
        removed = [line[1:] for line in minus.splitlines(keepends=True)]
        added = [line[1:] for line in plus.splitlines(keepends=True)]
        # A hunk that adds nothing names the line before it.
        start = int(new_start) - bool(added)
        if lines[start : start + len(removed)] != removed:
            return None
        lines[start : start + len(removed)] = added
    return b"".join(lines)
