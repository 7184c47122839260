"""Detects an application server whose configuration keeps the client's threads from working reliably."""

from __future__ import annotations

import os
import sys
from typing import Any, Final

_UWSGI_REMEDY: Final = "start uWSGI with --lazy-apps and --enable-threads"


def find_problem(*, starts_member: bool) -> str | None:
    """Return why this process should not start a client, with the remedy."""
    if getattr(sys.modules.get("mod_wsgi"), "application_group", ""):
        # asyncio can confuse the event loops of two interpreters.
        return (
            "mod_wsgi runs this application in a subinterpreter, where dbaccessor may hang: set"
            " `WSGIApplicationGroup %{GLOBAL}`"
        )
    uwsgi: Any = sys.modules.get("uwsgi")
    if not hasattr(uwsgi, "masterpid"):  # A program's own module may have the same name.
        return None
    if _will_fork(uwsgi):
        # uWSGI forks without regard for the GIL, which may then belong to a thread that the worker does not have.
        return f"uWSGI will fork its workers while dbaccessor's threads are running, so they may hang: {_UWSGI_REMEDY}"
    if starts_member and not uwsgi.has_threads:
        return f"uWSGI suspends dbaccessor's threads between requests, so a crashed member stays down: {_UWSGI_REMEDY}"
    return None


def _will_fork(uwsgi: Any) -> bool:
    if master := uwsgi.masterpid():
        return bool(master == os.getpid())
    return uwsgi.numproc > 1 and not uwsgi.worker_id()
