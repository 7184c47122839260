"""Formats the model like Juju's commands: status as JSON and text, show-unit, and action results. No I/O."""

from __future__ import annotations

import time
from typing import Any

from localjuju.hooks.context import ActionRun
from localjuju.state.entities import Application, Status, Unit
from localjuju.state.model import Model


def _format_time(moment: float) -> str:
    return time.strftime("%d %b %Y %H:%M:%SZ", time.gmtime(moment))


def _status(status: Status) -> dict[str, str]:
    shape = {"current": status.current, "since": _format_time(status.since)}
    return shape | ({"message": status.message} if status.message else {})


def workload(unit: Unit) -> Status:
    """Return the unit's status. As in Juju, the error of a failed hook hides the charm's own status."""
    return Status("error", unit.hook_error, unit.error_since) if unit.hook_error else unit.workload


def status(model: Model) -> dict[str, Any]:
    """Return what `juju status --format json` prints."""
    return {
        "model": {
            "name": model.name,
            "type": "iaas",
            "controller": "localjuju",
            "cloud": "localjuju",
            "version": model.juju.number,
            "model-status": {"current": "available", "since": ""},
            "sla": "unsupported",
        },
        "machines": {str(u.machine): _machine(model, u) for u in model.units()},
        "applications": {name: _application(model, app) for name, app in model.apps.items()},
        "storage": storage(model),
        "controller": {"timestamp": time.strftime("%H:%M:%SZ", time.gmtime(model.clock()))},
    }


def storage(model: Model) -> dict[str, Any]:
    """Return what `juju storage --format json` prints, {} if there is no storage."""
    shapes: dict[str, dict[str, Any]] = {"storage": {}, "filesystems": {}}
    for volume in model.storages.known.values():
        status = {"current": "attached" if volume.unit else "detached", "since": ""}
        shape = {"life": "dying" if volume.is_detaching else "alive", "status": status}
        units = {volume.unit: {"location": volume.location}} if volume.unit else {}
        kind = {"kind": "filesystem", "persistent": False}  # Juju reports that only for volumes.
        shapes["storage"][volume.id] = {**shape, **kind, "attachments": {"units": units}}
        number = volume.id.partition("/")[2]
        shapes["filesystems"][number] = {**shape, "storage": volume.id, "pool": volume.pool, "size": volume.mebibytes}
    return shapes if model.storages.known else {}


def storage_text(shape: dict[str, Any]) -> str:
    """Return what `juju storage` prints, made from the JSON form."""
    rows: list[tuple[str, ...]] = [("Unit", "Storage ID", "Type", "Pool", "Size", "Status")]
    for filesystem in shape.get("filesystems", {}).values():
        volume = shape["storage"][filesystem["storage"]]
        owner = next(iter(volume["attachments"]["units"]), "")
        size = f"{filesystem['size'] / 1024:.1f} GiB"
        rows.append(
            (owner, filesystem["storage"], volume["kind"], filesystem["pool"], size, volume["status"]["current"])
        )
    return _table(rows) if len(rows) > 1 else "No storage to display.\n"


def _machine(model: Model, unit: Unit) -> dict[str, Any]:
    devices = model.topology.devices.get(unit.machine, [])
    addresses = [str(a.ip) for d in devices for a in d.addresses]
    state = Status("started", "", unit.agent.since) if unit.alive else Status("pending", "", unit.agent.since)
    return {
        "juju-status": _status(state) | {"version": model.juju.number},
        "hostname": f"juju-{unit.name.replace('/', '-')}",
        "dns-name": (*addresses, "")[0],
        "ip-addresses": addresses,
        "instance-id": f"localjuju-{unit.machine}",
        "machine-status": _status(Status("running" if unit.alive else "down", "", unit.agent.since)),
        "base": {"name": "ubuntu", "channel": "24.04"},
        "network-interfaces": {
            d.name: {
                "ip-addresses": [str(a.ip) for a in d.addresses],
                "mac-address": d.mac,
                "space": d.subnet.space,
                "is-up": unit.alive,
            }
            for d in devices
        },
    }


def _application(model: Model, app: Application) -> dict[str, Any]:
    related: dict[str, list[dict[str, str]]] = {}
    for r in model.relations.of(app.name):
        shape = {"related-application": r.remote(app.name), "interface": r.interface, "scope": "global"}
        related.setdefault(r.ends[app.name], []).append(shape)
    return {
        "charm": app.charm.name,
        "base": {"name": "ubuntu", "channel": "24.04"},
        "charm-origin": "local",
        "charm-name": app.charm.name,
        "charm-rev": app.charm.revision,
        "exposed": app.exposed,
        **({"life": "dying"} if app.dying else {}),
        "application-status": _status(_app_status(app)),
        "relations": related,
        "units": {u.name: _unit(model, u) for u in app.units.values()},
        "version": app.version,
        "endpoint-bindings": {"": app.default_space} | {e: app.space(e) for e in app.charm.endpoints},
    }


_WORST_FIRST = ("error", "blocked", "maintenance", "waiting", "active", "unknown")


def _app_status(app: Application) -> Status:
    """Return the status that the leader has set. If there is none, return the worst status of the units."""
    if app.status.current != "unknown" or not app.units:
        return app.status
    return min(map(workload, app.units.values()), key=lambda s: _rank(s.current))


def _rank(current: str) -> int:
    return _WORST_FIRST.index(current) if current in _WORST_FIRST else len(_WORST_FIRST)


def _unit(model: Model, unit: Unit) -> dict[str, Any]:
    address = model.topology.first_address(unit.machine)
    shape: dict[str, Any] = {
        "workload-status": _status(workload(unit)),
        "juju-status": _status(unit.agent) | {"version": model.juju.number},
        "machine": str(unit.machine),
        "open-ports": sorted(unit.ports),
        "public-address": address,
        "address": address,
    }
    if unit.dying:
        shape["juju-status"]["life"] = "dying"
    if model.is_leader(unit.name):
        shape["leader"] = True
    return shape


def task(unit: Unit, run: ActionRun, ended: tuple[int, str, str] | None, times: tuple[float, float]) -> dict[str, Any]:
    """Return one task as `juju run` and `juju exec` print it.

    `ended` is the task's exit status, stdout and stderr, or None if it is still running.
    """
    shape: dict[str, Any] = {"id": run.id, "unit": unit.name, "results": {}, "log": [text for _, text in run.log]}
    shape["log-times"] = [moment for moment, _ in run.log]
    if ended is None:
        return shape | {"status": "running", "message": f"the agent is {unit.agent.current}: {unit.agent.message}"}
    code, out, err = ended
    output = {key: text for key, text in (("stdout", out), ("stderr", err)) if text}
    shape["results"] = {**run.results, "return-code": code, **output}
    shape["timing"] = {"enqueued": _format_time(times[0]), "completed": _format_time(times[1])}
    # As in Juju, a command counts as completed whatever its exit status. A nonzero status overrides an action's
    # message.
    failure = f"exit status {code}" if code and run.name else run.failure
    return shape | ({"status": "completed"} if failure is None else {"status": "failed", "message": failure})


def relations(model: Model) -> list[dict[str, Any]]:
    """Return the relations of all applications, with Juju's keys for them."""
    return [
        {"id": r.id, "key": r.key, "interface": r.interface, "ends": r.ends, "roles": r.roles}
        for r in model.relations.values()
    ]


def show_unit(model: Model, unit: Unit) -> dict[str, Any]:
    """Return what `juju show-unit` prints, with both databags of every relation."""
    relations = [
        {
            "relation-id": relation.id,
            "endpoint": relation.ends[unit.app],
            "related-endpoint": relation.ends[relation.remote(unit.app)],
            "application-data": dict(relation.bag(relation.remote(unit.app)).content),
            "local-unit": {
                "in-scope": unit.name in relation.scope,
                "data": dict(relation.bags[unit.name].content) if relation.has_entered(unit.name) else {},
            },
            "related-units": {
                other: {"in-scope": True, "data": dict(relation.bag(other).content)}
                for other in sorted(relation.members(unit.name))
            },
        }
        for relation in model.relations.of(unit.app)
    ]
    return {
        unit.name: {
            "opened-ports": sorted(unit.ports),
            "charm": f"local:{model.apps[unit.app].charm.name}-{model.apps[unit.app].charm.revision}",
            "leader": model.is_leader(unit.name),
            "life": "dying" if unit.dying else "alive",
            "relation-info": relations,
            "provider-id": "",
            "address": model.topology.first_address(unit.machine),
        }
    }


def text(shape: dict[str, Any]) -> str:
    """Return `juju status` as text. It is made from the JSON form, so the two always agree."""
    model = shape["model"]
    parts = [
        _table(
            [
                ("Model", "Controller", "Cloud/Region", "Version", "SLA", "Timestamp"),
                (
                    model["name"],
                    model["controller"],
                    model["cloud"],
                    model["version"],
                    model["sla"],
                    shape["controller"]["timestamp"],
                ),
            ]
        )
    ]
    apps = [("App", "Version", "Status", "Scale", "Charm", "Channel", "Rev", "Exposed", "Message")]
    units = [("Unit", "Workload", "Agent", "Machine", "Public address", "Ports", "Message")]
    for name, app in shape["applications"].items():
        state = app["application-status"]
        exposed = "yes" if app["exposed"] else "no"
        apps.append(
            (
                name,
                app["version"],
                state["current"],
                str(len(app["units"])),
                app["charm-name"],
                "",
                str(app["charm-rev"]),
                exposed,
                state.get("message", ""),
            )
        )
        for unit, u in app["units"].items():
            agent_message = u["juju-status"].get("message", "")
            message = u["workload-status"].get("message", "") or ""
            if agent_message and u["juju-status"]["current"] == "executing":
                message = f"({agent_message.removeprefix('running ')}) {message}".rstrip()
            agent = "dying" if u["juju-status"].get("life") == "dying" else u["juju-status"]["current"]
            units.append(
                (
                    unit + ("*" if u.get("leader") else ""),
                    u["workload-status"]["current"],
                    agent,
                    u["machine"],
                    u["public-address"],
                    ",".join(u["open-ports"]),
                    message,
                )
            )
    machines = [("Machine", "State", "Address", "Inst id", "Base", "Message")]
    for number, m in shape["machines"].items():
        machines.append(
            (
                number,
                m["juju-status"]["current"],
                " ".join(m["ip-addresses"]),
                m["instance-id"],
                "ubuntu@24.04",
                m["machine-status"]["current"],
            )
        )
    tables: list[list[tuple[str, ...]]] = [[*apps], [*units], [*machines]]
    parts += [_table(rows) for rows in tables if len(rows) > 1]
    return "\n".join(parts)


def cloud_text(shape: dict[str, Any]) -> str:
    """Return what `localjuju cloud` prints."""
    rows: list[tuple[str, ...]] = [("Instance", "State", "Address", "Hostname", "Uuid")]
    rows += [(i["instance"], i["state"], i["address"], i["hostname"], i["uuid"]) for i in shape["instances"]]
    return f"{shape['endpoint']}\n" + (f"\n{_table(rows)}" if len(rows) > 1 else "")


def _table(rows: list[tuple[str, ...]]) -> str:
    widths = [max(len(row[i]) for row in rows) for i in range(len(rows[0]))]
    lines = ["  ".join(cell.ljust(w) for cell, w in zip(row, widths, strict=True)).rstrip() for row in rows]
    return "".join(f"{line}\n" for line in lines)
