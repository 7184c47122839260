"""Gives each pytest test its own database on a real member. See docs/how-to/test.md.

pytest imports this package in every run, so it must import nothing else of dbaccessor until a test needs a database.
"""

from __future__ import annotations

import urllib.parse
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import dbaccessor

__all__ = ["TemporaryDatabase"]


@dataclass(frozen=True)
class TemporaryDatabase:
    """The value of the `dbaccessor_database` fixture: the database `name` on the member in `directory`."""

    directory: Path
    name: str

    @property
    def url(self) -> str:
        """The SQLAlchemy URL, for both `create_engine` and `create_async_engine`."""
        return f"sqlite+dbaccessor:///{self.name}?{urllib.parse.urlencode({'directory': self.directory})}"

    def connect(self, **arguments: Any) -> dbaccessor.dbapi.Connection:
        """Call `dbaccessor.connect` for this database, with any further arguments."""
        return dbaccessor.connect(self.directory, database=self.name, **arguments)

    async def connect_async(self, **arguments: Any) -> dbaccessor.Database:
        """Call `dbaccessor.connect_async` for this database, with any further arguments."""
        return await dbaccessor.connect_async(self.directory, database=self.name, **arguments)
