"""Keeps the data when units are removed: until their replacements have joined, or in their storages."""
