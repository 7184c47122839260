"""Holds `launcher.py` at its released path, from which running programs of any version start their member."""

import functools

from dbaccessor import compatibility

__getattr__ = functools.partial(compatibility.moved_module, __name__)
