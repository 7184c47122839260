"""Checks that a message contains certain facts, such as a name, a number or a command, regardless of its wording.

The facts must appear on one line, in the given order, and as whole words. So "controller 1" does not match "controller
10", and two numbers cannot be swapped.
"""

from __future__ import annotations

import re


def with_facts(*facts: object) -> str:
    """Return a regular expression for these facts, suitable for the `match` argument of `pytest.raises`."""
    return ".*".join(_as_whole_words(str(fact)) for fact in facts)


def has_facts(message: str | None, *facts: object) -> bool:
    return message is not None and re.search(with_facts(*facts), message) is not None


def _as_whole_words(fact: str) -> str:
    start = r"\b" if fact[0].isalnum() else ""
    end = r"\b" if fact[-1].isalnum() else ""
    return f"{start}{re.escape(fact)}{end}"
