"""Shows what a related application with one unit has published."""

import json

import ops


class Collector(ops.CharmBase):
    def __init__(self, framework: ops.Framework) -> None:
        super().__init__(framework)
        framework.observe(self.on.show_received_action, self._show_received)
        self.unit.status = ops.ActiveStatus()

    def _show_received(self, event: ops.ActionEvent) -> None:
        received = {}
        for relations in self.model.relations.values():
            for relation in relations:
                for owner in (relation.app, *relation.units):
                    received.update(relation.data[owner])
        event.set_results({"json": json.dumps(received)})


if __name__ == "__main__":
    ops.main(Collector)
