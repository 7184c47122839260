"""The size of a majority. It imports nothing, so that the charm and the status can use it as well as the member."""


def quorum(voters: int) -> int:
    """Return how many of so many voters are a majority."""
    return voters // 2 + 1
