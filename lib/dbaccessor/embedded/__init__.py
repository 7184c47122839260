"""Keeps `launcher.py` at the path where running programs of the previous release start their member."""
