"""Keeps `launcher.py` at its released path, which running programs of any version use to start their member."""

import functools

from dbaccessor import compatibility

__getattr__ = functools.partial(compatibility.moved_module, __name__)
