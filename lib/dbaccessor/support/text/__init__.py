"""Reads the text that people give us, however their editors and mail programs have saved it."""
