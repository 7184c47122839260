"""A known-bad change: what it breaks, where, and the test that has to notice.

A change replaces one function, method or constant. `instead` is a Python expression, or, where that is too short, lines
that define `changed`; `original` is what stood there before. All names of the module can be used.

A change of our own C has a file of engine/src as `where`. It replaces the text `old`, which stands there once, by
`instead`. Only that file is compiled again.

Choose a test of the rule itself in tests/unit: it is fast, and it keeps its name longest.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Change:
    breaks: str
    where: str
    instead: str
    test: str
    old: str = ""

    @property
    def is_in_c(self) -> bool:
        return self.where.endswith(".c")
