"""The Django database backend: `"ENGINE": "dbaccessor.frameworks.django"`. Django imports `base` from here."""

from __future__ import annotations

from django.db import connections

from dbaccessor.dbapi import connecting


def start() -> None:
    """Start this machine's member now. Django would start it at the first query, but other members need it sooner."""
    for connection in connections.all():
        if connection.settings_dict["ENGINE"] == __name__:
            connecting.start(**connection.get_connection_params())
