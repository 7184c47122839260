"""Rules about what a database holds: sound pages, no text with NUL, and the names of our own tables."""
