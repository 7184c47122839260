"""The documentation's Python examples, current and released, import names that exist and pass type checking."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
# Copies of the pages of the previous release.
RELEASED = sorted((ROOT / "tests" / "golden" / "released-docs").glob("*.md"))
# The programs of these pages start members or import each other. tests/functional runs them as their pages say.
RUN_AS_TYPED = (
    "asyncio.md",
    "back-up-members.md",
    "concurrent-writers.md",
    "django.md",
    "first-program.md",
    "run-a-job.md",
    "run-controllerd.md",
    "schema-patches.md",
    "sqlalchemy.md",
    "sqlite3.md",
    "transactions.md",
    "use-from-python.md",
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
    for folder in ("embedded", "model-count", "redirect"):
        files += (ROOT / "docs" / "examples" / folder).rglob("*.py")
    mypy = [sys.executable, "-m", "mypy", "--strict", "--config-file=", "--follow-imports=silent"]
    mypy.append("--disable-error-code=import-untyped")  # Django has no types.

    done = subprocess.run(
        [*mypy, f"--cache-dir={tmp_path}", *files], cwd=ROOT / "lib", capture_output=True, text=True, check=False
    )

    assert done.returncode == 0, done.stdout
