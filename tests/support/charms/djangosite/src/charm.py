#!/usr/bin/env python3
"""Runs a Django site on a database of ha-controller, as docs/how-to/django.md says. It is for one unit."""

import subprocess
import sys
from pathlib import Path

import ops

from charms.ha_controller.v0.database import DatabaseRequires

CREDENTIAL = Path("/var/lib/site/database")
UNIT_FILE = Path("/etc/systemd/system/site.service")
# If the database does not answer yet, systemd starts the service again.
SERVICE = """\
[Unit]
StartLimitIntervalSec=0

[Service]
Environment=PYTHONPATH={charm}/lib:{charm}/src
Environment=DJANGO_SETTINGS_MODULE=orders.settings
Environment=DB_NAME={name}
Environment=DB_TLS={tls}
ExecStart=/bin/sh -c "{python} -m django migrate && exec {python} -m django runserver --noreload 127.0.0.1:8000"
Restart=always
RestartSec=2
"""


class Site(ops.CharmBase):
    def __init__(self, framework: ops.Framework) -> None:
        super().__init__(framework)
        self.controller = DatabaseRequires(self, "controller")
        framework.observe(self.controller.on.database_changed, self._reconcile)
        framework.observe(self.controller.on.database_gone, self._reconcile)
        framework.observe(self.on.start, self._reconcile)

    def _reconcile(self, _: ops.EventBase) -> None:
        database = self.controller.get_database()
        if database is None:
            if UNIT_FILE.exists():
                systemctl("stop", "site")
            self.unit.status = ops.BlockedStatus("no database")
            return
        database.write(CREDENTIAL)
        service = SERVICE.format(charm=self.charm_dir, name=database.name, tls=CREDENTIAL, python=sys.executable)
        has_changed = not UNIT_FILE.exists() or UNIT_FILE.read_text() != service
        UNIT_FILE.write_text(service)
        systemctl("daemon-reload")
        systemctl("restart" if has_changed else "start", "site")
        self.unit.status = ops.ActiveStatus(database.name)


def systemctl(*words: str) -> None:
    subprocess.run(["systemctl", *words], check=True)


if __name__ == "__main__":
    ops.main(Site)
