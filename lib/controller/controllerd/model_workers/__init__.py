"""Runs an engine for each model, with the table of that model's workers."""
