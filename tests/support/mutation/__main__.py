"""`tox -e mutation`: whether the default suite notices known-bad changes of the product. The changes are in changes/.

Each is made in a throwaway copy of the tree, at the end of its module, so that every importer and every process that a
test starts gets it. Then the named test runs, and has to fail.
"""

from __future__ import annotations

import argparse
import os
import queue
import re
import shutil
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

from engine.errors import BuildError

from mutation import changed_engine
from mutation.change import Change
from mutation.changes import CHANGES
from samples.releases import ENGINE

ROOT = Path(__file__).parents[3]
TREES = ("lib", "src", "tools", ".")
AT_ONCE = 2
WIDTH = 80
TEST_SECONDS = 60
RUN_SECONDS = 1800

# The change itself is wrong then, and shows nothing about the test.
_BROKEN = re.compile(r"(Name|Attribute|Type|Import|ModuleNotFound|Syntax|Indentation)Error\b")


@dataclass(frozen=True)
class Verdict:
    """`word` is "caught", "MISSED" (the test passed), or "BROKEN" (nothing can be said; `why` has the reason)."""

    word: str
    why: str = ""


def module_file(root: Path, where: str) -> Path:
    """Return the file that has the module of `module:attribute`. Raises FileNotFoundError."""
    parts = where.partition(":")[0].split(".")
    for tree in TREES:
        for file in (root.joinpath(tree, *parts).with_suffix(".py"), root.joinpath(tree, *parts, "__init__.py")):
            if file.exists():
                return file
    raise FileNotFoundError(f"no module {'.'.join(parts)}")


def changed_end(change: Change) -> str:
    """Return the lines that make the change at the end of its module."""
    attribute = change.where.partition(":")[2]
    changed = change.instead if "\n" in change.instead else f"changed = {change.instead}"
    return f"\n\noriginal = {attribute}\n{changed.strip()}\n{attribute} = changed\n"


def verdict(status: int, report: str) -> Verdict:
    """Judge a run of pytest by its exit status and its JUnit report."""
    if status == 0:
        return Verdict("MISSED")
    failures = [found.get("message", "") for found in ElementTree.fromstring(report).iter("failure")] if report else []
    if status != 1 or not failures:
        return Verdict("BROKEN", f"pytest ended with {status}, and no test failed")
    if all(_BROKEN.match(message) for message in failures):
        return Verdict("BROKEN", failures[0].splitlines()[0])
    return Verdict("caught")


def copy_tree(to: Path) -> Path:
    """Copy what git knows, as it is on the disk now, and the built engine."""
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    for name in [ENGINE, *filter(None, listed.split("\0"))]:
        if (ROOT / name).is_file():
            (to / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, to / name)
    (to / ".venv").symlink_to(ROOT / ".venv")
    return to


def run_tests(tree: Path, tests: Iterable[str], *options: str) -> tuple[subprocess.CompletedProcess[str], str]:
    """Run these tests in a copy of the tree. Return the process, which has ended, and its JUnit report."""
    report = tree / "build" / "mutation.xml"
    report.unlink(missing_ok=True)
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    # Before the installed product, which is the tree without any change.
    env["PYTHONPATH"] = os.pathsep.join(str(tree / part) for part in TREES)
    common = ["-q", "-m", "not long", "-p", "no:cacheprovider", f"--timeout={TEST_SECONDS}", f"--junit-xml={report}"]
    ended = subprocess.run(
        [sys.executable, "-m", "pytest", *common, *options, *tests],
        cwd=tree,
        env=env,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        timeout=RUN_SECONDS,
    )
    return ended, report.read_text() if report.exists() else ""


def attempt(tree: Path, change: Change) -> Verdict:
    """Make the change in this copy, run its test, and take the change back."""
    try:
        file = tree / ENGINE if change.is_in_c else module_file(tree, change.where)
        before = file.read_bytes()
        changed = changed_engine.build(change) if change.is_in_c else before + changed_end(change).encode()
    except (FileNotFoundError, BuildError) as error:
        return Verdict("BROKEN", str(error))
    try:
        file.write_bytes(changed)
        ended, report = run_tests(tree, [change.test], "-x")
    finally:
        file.write_bytes(before)
    return verdict(ended.returncode, report)


def row(change: Change, found: Verdict, seconds: float) -> str:
    """Return what became of one change, what it breaks, and the test in words."""
    file, _, name = change.test.partition("::")
    test = f"{Path(file).stem}: {name.removeprefix('test_').replace('_', ' ')}"
    first = f"{found.word:<7}{seconds:>5.1f} s  "
    indent = " " * len(first)
    return "\n".join(
        [
            *textwrap.wrap(change.breaks, WIDTH, initial_indent=first, subsequent_indent=indent),
            *textwrap.wrap(test, WIDTH, initial_indent=indent, subsequent_indent=f"{indent}  "),
        ]
    )


def try_all(changes: Sequence[Change], folder: Path) -> dict[Change, Verdict]:
    """Try the changes, two at a time, and print a row for each as soon as it is known."""
    folder.chmod(0o755)  # A test that runs the product as another user is skipped if that user cannot read it.
    tree = copy_tree(folder / "0")
    unchanged, _ = run_tests(tree, sorted({change.test for change in changes}), "-n", str(AT_ONCE))
    if unchanged.returncode != 0:
        print(unchanged.stdout)
        sys.exit("These tests fail without any change: fix them first, since a red test proves nothing.")
    free: queue.SimpleQueue[Path] = queue.SimpleQueue()
    free.put(tree)
    for number in range(1, AT_ONCE):
        free.put(shutil.copytree(tree, folder / str(number), symlinks=True))  # With what Python has compiled.

    def try_one(change: Change) -> tuple[Verdict, float]:
        tree = free.get()
        try:
            began = time.monotonic()
            return attempt(tree, change), time.monotonic() - began
        finally:
            free.put(tree)

    found: dict[Change, Verdict] = {}
    with ThreadPoolExecutor(AT_ONCE) as pool:
        for change, (verdict_, seconds) in zip(changes, pool.map(try_one, changes), strict=True):
            found[change] = verdict_
            print(row(change, verdict_, seconds), flush=True)
    return found


def main() -> None:
    parser = argparse.ArgumentParser(prog="tox -e mutation --", description=__doc__)
    parser.add_argument("words", nargs="*", default=[""], help="try only changes that contain one of these words")
    words = parser.parse_args().words
    changes = [change for change in CHANGES if any(word in repr(change) for word in words)]
    if not changes:
        parser.error(f"no change has {' or '.join(map(repr, words))} in it")
    with tempfile.TemporaryDirectory(prefix="mutation-") as folder:
        found = try_all(changes, Path(folder))
    missed = {change: verdict_ for change, verdict_ in found.items() if verdict_.word != "caught"}
    for change, verdict_ in missed.items():
        print(f"\n{verdict_.word}: {change.breaks}\n  {change.where}\n  {change.test}")
        if verdict_.why:
            print(f"  {verdict_.why}")
    print(f"\n{len(found) - len(missed)} of {len(found)} known-bad changes caught")
    sys.exit(bool(missed))


if __name__ == "__main__":
    main()
