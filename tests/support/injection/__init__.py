"""Injects one fault at a chosen point: a signal, an exception, or lost bytes."""
