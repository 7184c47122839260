"""Holds `launcher.py` at its released path, from which running programs of any version start their member."""
