"""Patches without context lines apply exactly, or not at all."""

import difflib
import re
from pathlib import Path

import pytest
from engine import patching
from engine.errors import BuildError
from hypothesis import assume, given
from hypothesis import strategies as st

ROOT = Path(__file__).parents[3]
LINES = st.lists(st.sampled_from(["a\n", "b\n", "\n", "--i;\n", "++i;\n", "@@\n"]))


def diff(old, new, name="x.c", context=0):
    lines = difflib.unified_diff(old, new, f"a/{name}", f"b/{name}", n=context)
    before, after = (patching.checksum_of("".join(text).encode()) for text in (old, new))
    return f"diff --git a/{name} b/{name}\nindex {before}..{after} 100644\n{''.join(lines)}".encode()


@given(LINES, LINES)
def test_a_diff_turns_the_old_files_into_the_new_ones(first, second):
    assume(first != second)
    texts = ["".join(lines).encode() for lines in (first, second)]
    patch = b"Subject: swap\n\n" + diff(first, second) + diff(second, first, "y.c")

    assert patching.apply("p", patch, {"x.c": texts[0], "y.c": texts[1]}) == {"x.c": texts[1], "y.c": texts[0]}


@pytest.mark.parametrize(
    "patch",
    [
        diff(["b\n"], ["c\n"]),
        diff(["a\n", "b\n"], ["a\n", "c\n"], context=1),
        b"",
        diff(["b\n"], ["b\n", "c\n"]),
        diff(["a\n", "b\n"], ["a\n", "c\n"]).replace(b"\n+c", b"\n+d"),
        diff(["a\n", "b\n"], ["a\n", "c\n"]).replace(b"\n-b", b"\n-d"),
        re.sub(rb"index .*\n", b"", diff(["a\n", "b\n"], ["a\n"])),
        diff(["a\n"], []).replace(b"\n", b"\r\n"),
    ],
    ids=["other line", "context", "empty", "only adds", "edited plus", "edited minus", "no checksum", "CRLF"],
)
def test_a_patch_that_does_not_fit_is_refused_by_name(patch):
    with pytest.raises(BuildError, match="0007.patch .*scripts/patches"):
        patching.apply("0007.patch", patch, {"x.c": b"a\nb\n"})


def test_patches_apply_in_the_order_of_their_names():
    patches = {"0002.patch": diff(["b\n"], ["c\n"]), "0001.patch": diff(["a\n"], ["b\n"])}

    assert patching.apply_all(patches, {"x.c": b"a\n"}) == {"x.c": b"c\n"}


def test_a_patch_of_another_source_is_refused_by_name():
    with pytest.raises(BuildError, match="0007.patch changes json.c, which is not in the source"):
        patching.apply("0007.patch", diff(["a\n"], [], "json.c"), {"x.c": b"a\n"})


@pytest.mark.parametrize("patch", sorted(ROOT.glob("engine/patches/**/*.patch")), ids=lambda path: path.name)
def test_each_patch_names_its_test(patch):
    test = re.search(r"^Test: ([\w/]+\.py)", patch.read_text(), re.MULTILINE)[1]

    assert (ROOT / test).exists()


def test_each_patch_that_the_manual_names_exists():
    named = set(re.findall(r"\d{4}-[\w-]+\.patch", (ROOT / "docs/contribute/patches.md").read_text()))

    assert named
    assert named <= {path.name for path in ROOT.glob("engine/patches/**/*.patch")}
