"""Keeps the data when units are removed before their replacements have joined the cluster."""
