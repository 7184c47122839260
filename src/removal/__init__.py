"""Protects the data when units are removed, by waiting for their replacements or by reusing their storage volumes."""
