import functools
from collections.abc import Iterator

import pytest
import typer.testing

from controller.api import passwords


@pytest.fixture(scope="session", autouse=True)
def _quick_commands() -> Iterator[None]:
    """Cache hactl's commands: Typer rebuilds them for each invocation, which takes longer than most of them run."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(typer.testing, "_get_command", functools.cache(typer.testing._get_command))
        yield


@pytest.fixture(autouse=True)
def _passwords_cost_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make password hashes cheap. A real one takes 0.2 s on purpose; test_passwords.py checks the real cost."""
    monkeypatch.setattr(passwords, "_LOG2_N", 4)
    monkeypatch.setattr(passwords, "_P", 1)
