"""Computes the size of a majority. It has no imports, so that the charm and the status can use it too."""


def quorum(voters: int) -> int:
    """Return the smallest majority of `voters`."""
    return voters // 2 + 1
