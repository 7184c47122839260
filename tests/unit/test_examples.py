"""The documentation's Python examples, current and released, import names that exist and pass type checking."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
# Copies of the pages as they were first released, and in a folder for each later release.
RELEASED = sorted((ROOT / "tests" / "golden" / "released-docs").rglob("*.md"))
# The programs of these pages start members or import each other. tests/functional runs them as their pages say.
RUN_AS_TYPED = (
    "bd6b14e0/use-from-python.md",
    "bd6b14e0/write-a-worker.md",
    "a271cc13/django.md",
    "a271cc13/first-program.md",
    "a271cc13/run-a-job.md",
    "a271cc13/sqlalchemy.md",
    "a271cc13/sqlite3.md",
    "a271cc13/transactions.md",
    "a271cc13/use-from-python.md",
    "21d2124b/asyncio.md",
    "21d2124b/django.md",
    "21d2124b/schema-patches.md",
    "bb1954f6/sqlite3.md",
    "4dfd1735/run-controllerd.md",
)
# The reference has fragments only.
TODAY = sorted(page for folder in ("how-to", "explanation") for page in (ROOT / "docs" / folder).glob("*.md"))


def examples(pages: list[Path]) -> list[object]:
    return [
        pytest.param(block, id=f"{page.parent.name}-{page.stem}-{number}")
        for page in pages
        for number, block in enumerate(re.findall(r"```python\n(.*?)```", page.read_text(), re.DOTALL))
    ]


@pytest.mark.parametrize("program", examples([page for page in RELEASED if not str(page).endswith(RUN_AS_TYPED)]))
def test_released_example_still_imports(program: str, monkeypatch: pytest.MonkeyPatch):
    """tests/functional checks what the programs do. Nothing that needs a controller is run here."""
    monkeypatch.setattr(asyncio, "run", lambda coroutine: coroutine.close())

    exec(compile(program, "example.py", "exec"), {"__name__": "example"})


@pytest.mark.long
def test_every_example_passes_mypy_strict(tmp_path: Path):
    files = []
    for number, parameter in enumerate(examples(TODAY)):
        if "def test_" in parameter.values[0]:
            continue  # Tests need no annotations.
        is_imported = parameter.values[0].startswith('"""bank.py')
        files.append(tmp_path / ("bank.py" if is_imported else f"example_{number}.py"))
        files[-1].write_text(parameter.values[0])
    mypy = [sys.executable, "-m", "mypy", "--strict", "--config-file=", "--follow-imports=silent"]
    mypy.append("--disable-error-code=import-untyped")  # Django has no types.

    done = subprocess.run(
        [*mypy, f"--cache-dir={tmp_path}", *files], cwd=ROOT / "lib", capture_output=True, text=True, check=False
    )

    assert done.returncode == 0, done.stdout
