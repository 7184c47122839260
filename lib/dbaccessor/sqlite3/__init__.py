"""A drop-in replacement for the standard `sqlite3` module that runs on a cluster. See docs/how-to/sqlite3.md.

Any name that is not defined here comes from the standard module, so the two share their exceptions, `Row`, adapters and
converters.
"""

import sqlite3
import sys
from typing import TYPE_CHECKING

from dbaccessor.sqlite3.connecting import Connection as Connection
from dbaccessor.sqlite3.connecting import Cursor as Cursor
from dbaccessor.sqlite3.connecting import connect as connect
from dbaccessor.sqlite3.redirection import Redirection as Redirection
from dbaccessor.sqlite3.redirection import redirect as redirect

dbapi2 = sys.modules.setdefault(f"{__name__}.dbapi2", sys.modules[__name__])

if TYPE_CHECKING:
    from sqlite3 import *  # type: ignore[assignment]  # noqa: F403
else:
    __all__ = ["Redirection", "redirect"]
    __all__ += [name for name in dir(sqlite3) if not name.startswith("_")]

    def __getattr__(name: str) -> object:
        return getattr(sqlite3, name)

    def __dir__() -> list[str]:
        return __all__
