"""The daemon's commands, one method each. Parameters and results are JSON values."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from pathlib import Path
from typing import Any

from localjuju import charm_files, storages
from localjuju.provider import cloud_log, cloud_server
from localjuju.server import view
from localjuju.server.agent import Agent
from localjuju.server.daemon import Daemon
from localjuju.server.fault_verbs import FaultVerbs
from localjuju.server.secret_verbs import SecretVerbs
from localjuju.server.task_verbs import TaskVerbs
from localjuju.state import config as configs
from localjuju.state import events, ssh_keys
from localjuju.state.entities import ModelSettings, Unit
from localjuju.state.model import Refused
from localjuju.systemd import unit_file

_SETTINGS = {
    "update-status-hook-interval": "update_status_seconds",
    "leadership-lease": "lease_seconds",
    "forced-hooks": "forced_hooks_seconds",
    "forced-removal": "forced_removal_seconds",
    "last-hooks": "last_hooks_seconds",
    "provisioning-delay": "provisioning_seconds",
    "hook-timeout": "hook_seconds",
    "retry-most": "max_retry_seconds",
}


class Verbs(FaultVerbs, SecretVerbs, TaskVerbs):
    """The daemon's commands. Each is implemented by a method named do_<verb>."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._model = daemon.model
        self._revisions = 0
        self._uploaded: dict[str, charm_files.Charm] = {}
        self.wants_end = False

    async def do_ping(self) -> dict[str, Any]:
        model, cloud = self._model, "lxd" if self._daemon.lxd else ""
        options = {"preload": self._daemon.preloaded, "cloud": cloud, "juju-version": model.juju.name}
        return {"revision": model.revision, "uuid": model.uuid, **options}

    async def do_changed(self, revision: int, wait_seconds: float = 10.0) -> dict[str, Any]:
        """Return the model's state as soon as its revision differs from `revision`, or after `wait_seconds`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(wait_seconds):
                while self._model.revision == revision:
                    await self._daemon.changed.wait()
        status, relations = view.status(self._model), view.relations(self._model)
        return {"revision": self._model.revision, "status": status, "relations": relations}

    async def do_destroy(self) -> None:
        self.wants_end = True

    # Applications and units

    async def do_upload_charm(self, path: str) -> dict[str, str]:
        """Store a charm and return its URL, which `deploy` and `refresh` accept in place of a path."""
        charm = await asyncio.to_thread(self._stage, path)
        url = f"local:{charm.name}-{charm.revision}"
        self._uploaded[url] = charm
        return {"charm-url": url}

    async def do_deploy(
        self,
        path: str,
        name: str = "",
        units: int = 1,
        bind: dict[str, str] | None = None,
        config: dict[str, str] | None = None,
        extra_address: list[str] | None = None,
        storage: dict[str, str] | None = None,
        attach_storage: list[str] | None = None,
    ) -> dict[str, Any]:
        charm = await asyncio.to_thread(self._stage, path)
        app = self._model.add_app(name or charm.name, charm, config or {}, bind or {}, storage)
        try:
            unit_names = self._add_units(app.name, units, extra_address, attach_storage)
        except (Refused, storages.BadStorage):
            if not app.units:
                del self._model.apps[app.name]
            raise
        return {"application": app.name, "units": unit_names}

    def _stage(self, path: str) -> charm_files.Charm:
        if path in self._uploaded:
            return self._uploaded[path]
        revision, self._revisions = self._revisions, self._revisions + 1
        return charm_files.stage(Path(path), self._daemon.home.charms / str(revision), revision)

    async def do_refresh(self, app: str, path: str, storage: dict[str, str] | None = None) -> dict[str, Any]:
        charm = await asyncio.to_thread(self._stage, path)
        self._model.refresh(self._model.app(app), charm, storage)
        return {"charm-rev": charm.revision}

    async def do_add_unit(
        self,
        app: str,
        units: int = 1,
        extra_address: list[str] | None = None,
        attach_storage: list[str] | None = None,
        machine_seconds: float | None = None,
        download_seconds: float = 0.0,
    ) -> dict[str, Any]:
        """Add units. `machine_seconds` and `download_seconds` slow down their start (see `Unit`)."""
        names = self._add_units(app, units, extra_address, attach_storage)
        for unit in map(self._model.unit, names):
            unit.machine_seconds = machine_seconds
            unit.download_seconds = download_seconds
        return {"units": names}

    def _add_units(self, app: str, count: int, extra: list[str] | None, attach: list[str] | None) -> list[str]:
        if attach and count != 1:
            raise Refused("--attach-storage cannot be used with -n")
        names = []
        for _ in range(count):
            unit = self._model.add_unit(self._model.app(app), extra or [], attach or [])
            self._daemon.start_agent(unit)
            names.append(unit.name)
        return names

    async def do_remove_unit(
        self, units: list[str], force: bool = False, no_wait: bool = False, destroy_storage: bool = False
    ) -> dict[str, Any]:
        """Remove units. Storage volumes that can outlive their unit are kept unless `destroy_storage` is true."""
        if no_wait and not force:
            raise Refused("--no-wait without --force not valid")
        target_units = [self._model.unit(name) for name in units]
        for storage in self._model.storages.known.values():
            storage.destroy_with_unit |= destroy_storage and storage.unit in units
        if force:
            await self._force_out(target_units, no_wait=no_wait or not self._model.juju.waits_for_forced_unit)
        else:
            for unit in target_units:
                self._model.start_dying(unit)
        return {"units": [u.name for u in target_units]}

    async def do_remove_application(
        self, app: str, force: bool = False, no_wait: bool = False, destroy_storage: bool = False
    ) -> dict[str, Any]:
        """Remove all units, and then the application."""
        application = self._model.app(app)
        units = list(application.units)
        self._model.remove_app(application)
        if units:
            await self.do_remove_unit(units, force=force, no_wait=force and no_wait, destroy_storage=destroy_storage)
        return {"units": units}

    async def do_remove_machine(self, machines: list[str], force: bool = False, no_wait: bool = False) -> None:
        """Remove machines with their units. That needs `force`, because every machine has a unit."""
        units = {str(unit.machine): unit for unit in self._model.units()}
        for machine in machines:
            if machine not in units:
                raise Refused(f"removing machine failed: machine {machine} not found")
            if not force:
                raise Refused(f'removing machine failed: machine {machine} has unit "{units[machine].name}" assigned')
        target_units = [units[machine] for machine in machines]
        await self._force_out(target_units, no_wait=no_wait or not self._model.juju.waits_for_forced_machine)

    async def _force_out(self, units: list[Unit], *, no_wait: bool) -> None:
        # Remove them concurrently, so that no killed unit sees another depart.
        await asyncio.gather(*(self._daemon.force_out(unit, no_wait=no_wait) for unit in units))

    async def do_expose(self, app: str, exposed: bool = True) -> None:
        """Mark the application as exposed, or not. There is no firewall, as on Juju's LXD cloud."""
        self._model.app(app).exposed = exposed
        self._model.touch()

    async def do_integrate(self, first: str, second: str) -> None:
        """Relate two applications. Both names are `app` or `app:endpoint`."""
        self._model.integrate(first, second)

    async def do_remove_relation(self, first: str, second: str) -> None:
        self._model.remove_relation(first, second)

    # Storage

    async def do_storage(self) -> dict[str, Any]:
        return view.storage(self._model)

    async def do_attach_storage(self, unit: str, ids: list[str]) -> None:
        target_unit = self._model.unit(unit)
        self._model.attach(target_unit, ids)

    async def do_detach_storage(self, ids: list[str]) -> None:
        for storage in ids:
            owner = self._model.storages.get(storage).unit
            ranges = self._model.apps[owner.partition("/")[0]].charm.storages if owner else {}
            self._model.storages.detach(storage, ranges)
        self._model.touch()

    async def do_remove_storage(self, ids: list[str]) -> None:
        for storage in ids:
            self._model.storages.remove(storage)
            await asyncio.to_thread(shutil.rmtree, self._daemon.home.storages / storage, ignore_errors=True)
        self._model.touch()

    async def do_resolve(self, unit: str, retry: bool = True) -> None:
        target_unit, agent = self._unit_and_agent(unit)
        failed = target_unit.seen.failed
        if not target_unit.hook_error or failed is None:
            raise Refused(f'unit "{target_unit.name}" is not in error')
        if target_unit.agent.current == "executing":
            raise Refused(f'unit "{target_unit.name}" is retrying {failed.name} right now')
        if retry:
            agent.retry_now()
        else:
            agent.settle(failed, self._model.facts(target_unit))
            self._model.touch()

    def _unit_and_agent(self, name: str) -> tuple[Unit, Agent]:
        agent = self._daemon.agent(name)
        return agent.unit, agent

    # Settings

    async def do_config(
        self, app: str, changes: dict[str, str] | None = None, reset: list[str] | None = None
    ) -> dict[str, Any]:
        application = self._model.app(app)
        if changes or reset:
            self._model.set_config(application, changes or {}, reset or [])
        effective = configs.effective(application.charm.options, application.settings)
        return {
            "application": app,
            "charm": application.charm.name,
            "settings": {
                key: {
                    "description": spec.get("description", ""),
                    "type": spec.get("type", "string"),
                    "source": "user" if key in application.settings else "default" if key in effective else "unset",
                    **({"value": effective[key]} if key in effective else {}),
                    **({"default": spec["default"]} if "default" in spec else {}),
                }
                for key, spec in application.charm.options.items()
            },
        }

    async def do_model_config(
        self, changes: dict[str, str] | None = None, reset: list[str] | None = None, only_known: bool = True
    ) -> dict[str, Any]:
        """Update the model's settings and return all of them.

        Only the durations have an effect. Other keys are rejected, or just stored if `only_known` is false.
        """
        settings = self._model.settings
        for key, value in (changes or {}).items():
            if key in _SETTINGS:
                try:
                    setattr(settings, _SETTINGS[key], unit_file.seconds(value))
                except unit_file.BadUnitFile:
                    raise Refused(f"{key} must be a number of seconds, not {value!r}") from None
            elif only_known:
                raise Refused(f'unknown key "{key}"; known: {", ".join(_SETTINGS)}')
            else:
                settings.others[key] = value
        for key in reset or []:
            if key in _SETTINGS:
                setattr(settings, _SETTINGS[key], getattr(ModelSettings(), _SETTINGS[key]))
            settings.others.pop(key, None)
        for app in self._model.apps.values():
            app.lease.lease_seconds = settings.lease_seconds
        self._daemon.forget_status_times()
        if changes or reset:
            self._model.touch()
        return {key: getattr(settings, name) for key, name in _SETTINGS.items()} | settings.others

    async def do_ssh_keys(self, add: list[str] | None = None, remove: list[str] | None = None) -> list[str]:
        """Add public keys, and remove keys by their fingerprints or comments. Return the model's keys."""
        keys = self._model.ssh_keys
        for key in add or []:
            if not ssh_keys.fingerprint(key):
                raise Refused(f'cannot add key "{key}": invalid ssh key')
            if ssh_keys.fingerprint(key) not in map(ssh_keys.fingerprint, keys):
                keys.append(key)
        for name in remove or []:
            keys[:] = [key for key in keys if name not in (ssh_keys.fingerprint(key), ssh_keys.comment(key))]
        return keys

    async def do_bind(self, app: str, bindings: dict[str, str], force: bool = False) -> None:
        self._model.bind(self._model.app(app), bindings, force=force)

    async def do_spaces(self) -> dict[str, list[str]]:
        """Return the subnets of each space."""
        topology = self._model.topology
        return {name: [str(s.cidr) for s in topology.subnets if s.space == name] for name in topology.spaces()}

    async def do_add_space(self, name: str, cidr: str) -> dict[str, str]:
        subnet = self._model.topology.add_subnet(cidr, name)
        await self._daemon.network.sync_subnets()
        self._model.touch()
        return {"space": name, "subnet": str(subnet.cidr)}

    async def do_add_address(self, unit: str, cidr: str) -> dict[str, str]:
        target_unit, agent = self._unit_and_agent(unit)
        device, address = self._model.topology.add_address(target_unit.machine, cidr)
        if agent.host.pid:
            await self._daemon.network.sync_devices(target_unit.machine, agent.host.pid)
        self._model.touch()
        return {"interface": device.name, "address": str(address), "space": device.subnet.space}

    # Inspection

    async def do_status(self) -> dict[str, Any]:
        return view.status(self._model)

    async def do_show_unit(self, unit: str) -> dict[str, Any]:
        return view.show_unit(self._model, self._model.unit(unit))

    async def do_debug_log(
        self, since: int = 0, unit: str = "", level: str = "TRACE", limit: int = 0
    ) -> dict[str, Any]:
        records = list(self._daemon.log.since(since, unit, level.upper()))[-limit:]
        return {"last": records[-1].number if records else since, "lines": [r.line() for r in records]}

    async def do_enter(self, unit: str) -> dict[str, int]:
        """Return the init pid of the unit's host, in the run's pid namespace. `exec` uses it to enter the host."""
        target_unit, agent = self._unit_and_agent(unit)
        if not agent.host.pid:
            raise Refused(f"{target_unit.name}'s host is not up (yet)")
        return {"pid": agent.host.pid}

    # The simulated cloud

    async def do_cloud(self) -> dict[str, Any]:
        """Return the address of the cloud, as units reach it, and its instances."""
        gateway = self._model.topology.subnets[0].gateway.ip
        return {"endpoint": f"http://{gateway}:{cloud_server.PORT}", "instances": self._daemon.cloud.list({})}

    async def do_cloud_log(self) -> list[dict[str, Any]]:
        return list(cloud_log.read(self._daemon.home.cloud_log))

    async def do_enter_instance(self, instance: str) -> dict[str, int]:
        """Like `enter`, but for a cloud instance."""
        pid = self._daemon.instance_hosts.pid(instance)
        if not pid:
            raise Refused(f"instance {instance} does not exist, or its host is not up (yet)")
        return {"pid": pid}

    # Hooks

    async def do_update_status(self, unit: str) -> None:
        """Run update-status now, without waiting for its interval."""
        target_unit, agent = self._unit_and_agent(unit)
        target_unit.status_updates += 1
        agent.poke()

    async def do_busy(self) -> dict[str, str]:
        """Return a description of the pending work for each busy unit or application. Empty once the model settles."""
        pending_work: dict[str, str] = {}
        for app in self._model.apps.values():
            if app.units and app.lease.holder not in app.units:
                # leader-elected is still to come, after the lease of a removed unit has expired.
                pending_work[app.name] = (
                    f"no leader until the lease of {app.lease.holder} expires" if app.lease.holder else "no leader yet"
                )
        for unit in self._model.units():
            hook = events.next_hook(unit.seen, self._model.facts(unit))
            if unit.agent.current != "idle":
                pending_work[unit.name] = unit.agent.message or unit.agent.current
            elif hook is not None:
                pending_work[unit.name] = f"{hook.name} is next"
            elif unit.dying:
                # It has no hooks left, but if it is the leader, leader-elected will run elsewhere once it is gone.
                pending_work[unit.name] = "is being removed"
        return pending_work
