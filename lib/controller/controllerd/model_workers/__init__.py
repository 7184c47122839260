"""Runs a dependency engine for each model, with the table of that model's workers."""
