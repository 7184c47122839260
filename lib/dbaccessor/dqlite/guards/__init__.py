"""Keeps the statements of one caller from stopping the node, or the cluster."""
