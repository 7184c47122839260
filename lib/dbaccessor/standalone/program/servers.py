"""Detects an application server whose configuration keeps the client's threads from working reliably."""

from __future__ import annotations

import ctypes
import os
import sys
from typing import Any, Final

_UWSGI_REMEDY: Final = "start uWSGI with --lazy-apps and --enable-threads"


def find_problem(*, starts_member: bool) -> str | None:
    """Return why this process should not start a client, with the remedy."""
    uwsgi: Any = sys.modules.get("uwsgi")
    is_uwsgi = hasattr(uwsgi, "masterpid")  # A program's own module may have the same name.
    if _is_subinterpreter():
        # asyncio can confuse the event loops of two interpreters.
        server, remedy = "the server", "run it in the main interpreter of its own process"
        if is_uwsgi:
            server, remedy = "uWSGI", "start uWSGI with --single-interpreter"
        elif "mod_wsgi" in sys.modules:
            server, remedy = "mod_wsgi", "set `WSGIApplicationGroup %{GLOBAL}`"
        return f"{server} runs this application in a subinterpreter, where dbaccessor may hang: {remedy}"
    if not is_uwsgi:
        return None
    if _will_fork(uwsgi):
        # uWSGI forks without regard for the GIL, which may then belong to a thread that the worker does not have.
        # From Python 3.13 on, such a thread also stays in the interpreter's list of those that wait for a lock.
        return f"uWSGI will fork while dbaccessor's threads run, so its workers may hang or crash: {_UWSGI_REMEDY}"
    if starts_member and not uwsgi.has_threads:
        return f"uWSGI suspends dbaccessor's threads between requests, so a crashed member stays down: {_UWSGI_REMEDY}"
    return None


def _is_subinterpreter() -> bool:
    declare = ctypes.PYFUNCTYPE(ctypes.c_void_p)
    current = declare(("PyInterpreterState_Get", ctypes.pythonapi))
    main = declare(("PyInterpreterState_Main", ctypes.pythonapi))
    return bool(current() != main())


def _will_fork(uwsgi: Any) -> bool:
    if master := uwsgi.masterpid():
        return bool(master == os.getpid())
    return uwsgi.numproc > 1 and not uwsgi.worker_id()
