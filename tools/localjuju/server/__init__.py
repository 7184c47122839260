"""The model's daemon, its agents, and the commands that it serves."""
