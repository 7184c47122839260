"""Contains `launcher.py`, which starts a member. Running programs execute it by path, so it must not move."""
