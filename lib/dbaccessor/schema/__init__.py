"""Numbered schema patches, as programs import them. The files here are the patches of the `controller` database."""

from dbaccessor.client.aio.schema import Patch, apply, load, parse

__all__ = ["Patch", "apply", "load", "parse"]
