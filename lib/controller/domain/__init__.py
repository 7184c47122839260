"""Juju's domain: models, API addresses, machines and their providers, with their tables and workers."""
