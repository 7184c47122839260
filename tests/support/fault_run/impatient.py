"""An operator who doesn't wait between commands, and whose new machines may be stuck or broken."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from clusters import charm_run, pulse_run
from dbaccessor.backup.recover import force_new_cluster
from dbaccessor.state.store import Store
from fault_run import routine
from fault_run.on_localjuju import APP
from fault_run.workload import APPLICATION

BROKEN_REPLACEMENT = "remove a broken replacement"
RESTORE = "scale up after a restore"
_NEVER = 86400.0
_BACKUP = "/root/partial.tar"
_SECOND_APPLICATION = "journal"


class ImpatientOperator(routine.Operator):
    """Adds moves that may reduce fault tolerance for a while, but must not interrupt an application."""

    def impatient_moves(self) -> dict[str, Callable[[], None]]:
        return {
            RESTORE: self._scale_up,
            "replace back to back": self._replace_back_to_back,
            "force out running units": self._force_out_running_units,
            "relate during a replacement": self._relate_during_replacement,
            BROKEN_REPLACEMENT: self._remove_broken_replacement,
            "replace with a stuck machine": self._replace_with_stuck_machine,
        }

    def operations(self) -> dict[str, Callable[[], None]]:
        return self.impatient_moves() | super().operations()

    def plan(self) -> list[str]:
        """Return two impatient moves and two routine operations. Three seeds of the same parity include every move."""
        moves = list(self.impatient_moves())
        first = self._seed // 2 % 3
        return [moves[first], *super().plan(), moves[first + 3]]

    def restore_on_one_unit(self) -> None:
        """Scale down to one unit and restore a partial backup. This discards writes, so no workload may be running."""
        survivor, *others = self._choose_units(3)
        self._wait_until_active([f"{APPLICATION}/0"])
        self._run(f"{APPLICATION}/0", "add-note", text="backed-up")
        databases = ["--database", "controller", "--database", f"app-{APPLICATION}"]
        result = self._juju.exec(survivor, ["hactl", "backup", *databases, _BACKUP])
        assert result.returncode == 0, result
        self._remove_units(others, [])
        self.settle()
        # A restore reports as dropped any member that the survivor still remembers, which it does for a few seconds.
        pulse_run.until(lambda: len(self._remembered_ids(survivor)) == 1, 30, f"{survivor} to forget {others}")
        self._run(survivor, "restore-backup", file=_BACKUP, apply=survivor, partial="true")
        self.settle()

    def lose_unpublished_member(self) -> None:
        """Replace Juju's leader with a unit that joins, becomes unreachable and is removed before it is published."""
        old_unit = self._juju_leader()
        with self._blocking_hooks(old_unit):
            self._remove_units([old_unit], [])
            broken_unit = self._add_unit()
            self._wait_until_active([broken_unit])
            self._command("cut", units=[broken_unit])
            self._command("remove-unit", units=[broken_unit])
            self._wait_until_gone([broken_unit])
        self._wait_until_gone([old_unit])

    def _scale_up(self) -> None:
        self._add_units(2)
        self.settle()

    def _replace_back_to_back(self) -> None:
        old_units = self._choose_units(self._rng.choice((1, 2, 2, 3)))
        new_units = self._add_units(len(old_units))
        self._pause()
        self._remove_units(old_units, new_units)
        self.settle()

    def _replace_with_stuck_machine(self) -> None:
        """One machine never starts. Once the other new units have joined, the operator replaces that one too."""
        old_units = self._choose_units(self._rng.choice((2, 3)))
        new_units = self._add_units(len(old_units) - 1)
        stuck_unit = self._add_unit(machine_seconds=_NEVER)
        self._pause()
        self._remove_units(old_units, new_units)
        self._wait_until_active(new_units)
        self._pause()
        self._replace_stuck_unit(stuck_unit)

    def _force_out_running_units(self) -> None:
        """Use the command that gives the units time for their hooks. The other one is the same as a power cut."""
        old_units = self._choose_units(2)
        stuck_unit = self._add_unit(machine_seconds=_NEVER)
        if self._juju.status()["model"]["version"].startswith("3."):
            self._command("remove-unit", units=old_units, force=True)
        else:
            machines = [self._juju.units(APP)[unit]["machine"] for unit in old_units]
            self._command("remove-machine", machines=machines, force=True)
        self._wait_until_gone(old_units)
        self._run(f"{APPLICATION}/0", "add-note", text="forced")
        self._replace_stuck_unit(stuck_unit)

    def _relate_during_replacement(self) -> None:
        self._command("deploy", path=str(self._folder / APPLICATION), name=_SECOND_APPLICATION, **routine.NETWORK)
        old_units = self._choose_units(2)
        stuck_unit = self._add_unit(machine_seconds=_NEVER)
        self._remove_units(old_units, [])
        self._pause()
        self._command("integrate", first=_SECOND_APPLICATION, second=f"{APP}:controller")
        self._wait_until_active([f"{_SECOND_APPLICATION}/0"])
        self._run(f"{_SECOND_APPLICATION}/0", "add-note", text="related")
        self._replace_stuck_unit(stuck_unit)

    def _remove_broken_replacement(self) -> None:
        self.lose_unpublished_member()
        self._add_units(1)
        self.settle()
        self._run(f"{APP}/leader", "pre-refresh-check")

    def _replace_stuck_unit(self, stuck_unit: str) -> None:
        """Remove the stuck unit, and return to three units."""
        self._add_units(3 - len(set(self._stage.controllers()) - {stuck_unit}))
        self._command("remove-unit", units=[stuck_unit])
        self.settle()

    def _remembered_ids(self, unit: str) -> set[str]:
        """Return the controllers in the unit's members.json, and the voters in its controller.conf."""
        state_dir = charm_run.state_dir(self._juju, unit)
        return {*Store(state_dir).members().addresses, *force_new_cluster.configuration_of(state_dir).db_voters}

    def _wait_until_gone(self, units: list[str]) -> None:
        pulse_run.until(lambda: self._juju.units(APP).keys().isdisjoint(units), 180, f"the removal of {units}")

    @contextlib.contextmanager
    def _blocking_hooks(self, unit: str) -> Iterator[None]:
        """Hold the unit's machine lock with `juju exec`, as a slow hook would."""
        marker = charm_run.state_dir(self._juju, unit).parents[2] / "tmp" / "blocking"
        command = "touch /tmp/blocking; while [ -e /tmp/blocking ]; do sleep 0.2; done"
        with ThreadPoolExecutor(1) as pool:
            task = pool.submit(
                self._command, "exec", unit=unit, command=command, wait_seconds=500, deadline_seconds=510
            )
            pulse_run.until(marker.exists, 60, f"a command on {unit}")
            try:
                yield
            finally:
                marker.unlink()
            task.result()
