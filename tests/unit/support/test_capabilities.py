"""A test that lacks a capability is skipped with the reason, except in the full scripts/test."""

import pytest

from plugins import capabilities


@pytest.mark.parametrize(("strict", "outcome"), [("", pytest.skip.Exception), ("1", pytest.fail.Exception)])
def test_missing_program_is_named(monkeypatch: pytest.MonkeyPatch, strict: str, outcome: type[BaseException]):
    monkeypatch.setenv(capabilities.STRICT_VARIABLE, strict)

    with pytest.raises((pytest.skip.Exception, pytest.fail.Exception), match="needs no-such-program: ") as raised:
        capabilities.require("sh", "no-such-program")

    assert raised.type is outcome
