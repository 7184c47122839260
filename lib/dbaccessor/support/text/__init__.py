"""Parses user-supplied text, however an editor or mail program has saved it."""
