#!/usr/bin/env python3
"""A consumer that needs only what the charm library of 0.5.0 offers. Its status names its database."""

import contextlib

import ops

import dbaccessor
from charms.ha_controller.v0.database import DatabaseRequires

CREDENTIAL = "/var/lib/notebook"


class Notebook(ops.CharmBase):
    def __init__(self, framework: ops.Framework) -> None:
        super().__init__(framework)
        self.controller = DatabaseRequires(self, "controller")
        framework.observe(self.controller.on.database_changed, self._reconcile)
        framework.observe(self.controller.on.database_gone, self._reconcile)
        framework.observe(self.on.add_note_action, self._add_note)

    def _reconcile(self, _: ops.EventBase) -> None:
        if database := self.controller.get_database():
            database.write(CREDENTIAL)
            self.unit.status = ops.ActiveStatus(database.name)
        else:
            self.unit.status = ops.BlockedStatus("no database")

    def _add_note(self, event: ops.ActionEvent) -> None:
        database = self.controller.get_database()
        assert database is not None
        with contextlib.closing(dbaccessor.connect(tls=CREDENTIAL, database=database.name, autocommit=True)) as db:
            db.execute("CREATE TABLE IF NOT EXISTS note (text)")
            db.execute("INSERT INTO note VALUES (?)", (event.params["text"],))
            notes = [row[0] for row in db.execute("SELECT text FROM note ORDER BY rowid")]
        event.set_results({"database": database.name, "notes": " ".join(notes)})


if __name__ == "__main__":
    ops.main(Notebook)
