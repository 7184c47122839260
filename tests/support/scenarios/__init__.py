"""Whole tests that run as a program, because they need a mount or network namespace of their own."""
