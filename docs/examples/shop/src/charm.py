#!/usr/bin/env python3
"""A charm that runs the shop on an ha-controller database: `juju integrate shop controller`."""

import shutil
import subprocess
import sys
from pathlib import Path

import ops

from charms.ha_controller.v0.database import DatabaseRequires

PORT = 8000
CREDENTIAL = Path("/var/lib/shop/database")
UNIT_FILE = Path("/etc/systemd/system/shop.service")
# systemd restarts the service if the database isn't available yet, or another unit is running the same migration.
SERVICE = """\
[Unit]
StartLimitIntervalSec=0

[Service]
WorkingDirectory={folder}
Environment=DATABASE_URL={url}
ExecStart=/bin/sh -c "{python} -m alembic upgrade head && exec {python} -m uvicorn {listen} shop:app"
Restart=always
RestartSec=2

[Install]
WantedBy=multi-user.target
"""


class Shop(ops.CharmBase):
    def __init__(self, framework: ops.Framework) -> None:
        super().__init__(framework)
        self.controller = DatabaseRequires(self, "controller")
        framework.observe(self.controller.on.database_changed, self._reconcile)
        framework.observe(self.controller.on.database_gone, self._reconcile)
        framework.observe(self.on.start, self._reconcile)
        framework.observe(self.on.upgrade_charm, self._reconcile)

    def _reconcile(self, event: ops.EventBase) -> None:
        database = self.controller.get_database()
        if database is None:
            self._stop()
            return
        url = database.write(CREDENTIAL)  # The running shop picks up changes to these files.
        listen = f"--host 0.0.0.0 --port {PORT}"
        service = SERVICE.format(folder=self.charm_dir, url=url, python=sys.executable, listen=listen)
        is_other_database = UNIT_FILE.exists() and UNIT_FILE.read_text() != service
        UNIT_FILE.write_text(service)
        systemctl("daemon-reload")
        systemctl("enable", "shop")
        systemctl("restart" if is_other_database or isinstance(event, ops.UpgradeCharmEvent) else "start", "shop")
        self.unit.set_ports(PORT)
        self.unit.status = ops.ActiveStatus(f"database {database.name}")

    def _stop(self) -> None:
        if UNIT_FILE.exists():
            systemctl("disable", "--now", "shop")
        shutil.rmtree(CREDENTIAL, ignore_errors=True)
        if self.model.get_relation("controller"):
            self.unit.status = ops.WaitingStatus("waiting for the database")
        else:
            self.unit.status = ops.BlockedStatus(f"no database: juju integrate {self.app.name} controller")


def systemctl(*words: str) -> None:
    subprocess.run(["systemctl", *words], check=True)


if __name__ == "__main__":
    ops.main(Shop)
