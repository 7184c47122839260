"""Prevents a failed test from making the next one fail too."""

from __future__ import annotations

import contextlib
import gc
import sys
import warnings
from collections.abc import Generator

import pytest

_FAILED = pytest.StashKey[bool]()


def pytest_exception_interact(node: pytest.Item | pytest.Collector) -> None:
    node.stash[_FAILED] = True


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None]:
    """Release what a failed test left open before the next one starts.

    Its unclosed databases and connections are still referenced by the traceback's frames. Otherwise they would be
    collected during another test, and their warnings would fail that test too.
    """
    try:
        return (yield)
    finally:
        if item.stash.get(_FAILED, False):
            for name in ("last_type", "last_value", "last_traceback", "last_exc"):  # pytest keeps these for debuggers.
                with contextlib.suppress(AttributeError):
                    delattr(sys, name)
            with warnings.catch_warnings():
                warnings.simplefilter("ignore", ResourceWarning)
                gc.collect()
