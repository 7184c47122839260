"""The Django database backend. ENGINE names either this package or its `sqlite3` subpackage, which are equivalent."""

from __future__ import annotations

from django.db import connections

from dbaccessor.dbapi import connecting


def start() -> None:
    """Start this machine's member now. Django would start it at the first query, but other members need it sooner."""
    from dbaccessor.frameworks.django import base  # Settings may import this package before Django is configured.

    for connection in connections.all():
        if isinstance(connection, base.DatabaseWrapper):
            connecting.start(**connection.get_connection_params())
