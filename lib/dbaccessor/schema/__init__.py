"""The public API for numbered schema patches. The SQL files here are the `controller` database's patches."""

from dbaccessor.client.aio.schema import Patch, apply, load, parse

__all__ = ["Patch", "apply", "load", "parse"]
