"""Converts a model's `juju status` output to the API's formats. No I/O.

The API has two formats for the same data: FullStatus describes the whole model, and an AllWatcher delta one entity.
"""

from __future__ import annotations

import calendar
import time
from collections.abc import Iterator, Mapping
from typing import Any

from localjuju.model_api.operations import Action
from localjuju.models import USER

OWNER = f"user-{USER}"
Shape = dict[str, Any]


def full_status(seen: Mapping[str, Any]) -> Shape:
    """Return a model's Client.FullStatus. `seen` is the result of the daemon's `changed` command."""
    status = seen["status"]
    return {
        "model": {
            "name": status["model"]["name"],
            "type": "iaas",
            "cloud-tag": f"cloud-{status['model']['cloud']}",
            "version": status["model"]["version"],
            "model-status": {"status": "available", "info": "", "data": {}},
        },
        "machines": {number: _machine(number, machine) for number, machine in status["machines"].items()},
        "applications": {name: _application(app) for name, app in status["applications"].items()},
        "relations": [{"id": r["id"], "key": r["key"], "interface": r["interface"]} for r in seen["relations"]],
        "remote-applications": {},
        "offers": {},
        "controller-timestamp": moment(time.time()),
    }


def _machine(number: str, machine: Shape) -> Shape:
    return {
        "id": number,
        "agent-status": _detailed_status(machine["juju-status"]),
        "instance-status": _detailed_status(machine["machine-status"]),
        "dns-name": machine["dns-name"],
        "ip-addresses": machine["ip-addresses"],
        "hostname": machine["hostname"],
        "instance-id": machine["instance-id"],
        "base": machine["base"],
        "network-interfaces": machine["network-interfaces"],
        "containers": {},
    }


def _application(app: Shape) -> Shape:
    return {
        "charm": charm_url(app),
        "charm-rev": app["charm-rev"],
        "base": app["base"],
        "exposed": app["exposed"],
        "life": app.get("life", ""),
        "status": _detailed_status(app["application-status"]),
        "workload-version": app["version"],
        "endpoint-bindings": app["endpoint-bindings"],
        "relations": {name: [r["related-application"] for r in related] for name, related in app["relations"].items()},
        "subordinate-to": [],
        "units": {name: _unit(app, unit) for name, unit in (app.get("units") or {}).items()},
    }


def _unit(app: Shape, unit: Shape) -> Shape:
    return {
        "agent-status": _detailed_status(unit["juju-status"]),
        "workload-status": _detailed_status(unit["workload-status"]),
        "workload-version": app["version"],
        "machine": unit["machine"],
        "leader": unit.get("leader", False),
        "address": unit.get("address", ""),
        "public-address": unit.get("public-address", ""),
        "opened-ports": unit.get("open-ports", []),
        "subordinates": {},
    }


def _detailed_status(status: Shape) -> Shape:
    """Convert a status to the FullStatus format."""
    return {
        "status": status["current"],
        "info": status.get("message", ""),
        "since": _api_time(status.get("since", "")),
        "version": status.get("version", ""),
        "life": status.get("life", ""),
        "data": {},
    }


def entities(seen: Mapping[str, Any], uuid: str, config: Mapping[str, str]) -> Iterator[tuple[str, str, Shape]]:
    """Yield the kind, id and data of each entity in the model, as the AllWatcher reports them."""
    status = seen["status"]
    yield (
        "model",
        uuid,
        {
            "name": status["model"]["name"],
            "life": "alive",
            "owner": USER,
            "config": dict(config),
            "status": _delta_status({"current": "available"}),
            "constraints": {},
        },
    )
    for number, machine in status["machines"].items():
        yield "machine", number, _machine_entity(number, machine)
    for name, app in status["applications"].items():
        yield "application", name, _application_entity(name, app)
        for unit_name, unit in (app.get("units") or {}).items():
            yield "unit", unit_name, _unit_entity(unit_name, unit, name, app)
    for relation in seen["relations"]:
        yield "relation", str(relation["id"]), _relation_entity(relation)


def _machine_entity(number: str, machine: Shape) -> Shape:
    return {
        "id": number,
        "life": "alive",
        "agent-status": _delta_status(machine["juju-status"]),
        "instance-status": _delta_status(machine["machine-status"]),
        "instance-id": machine["instance-id"],
        "hostname": machine["hostname"],
        "base": _base(machine),
        "addresses": [{"value": a, "type": "ipv4", "scope": "local-cloud"} for a in machine["ip-addresses"]],
    }


def _application_entity(name: str, app: Shape) -> Shape:
    return {
        "name": name,
        "exposed": app["exposed"],
        "charm-url": charm_url(app),
        "owner-tag": OWNER,
        "life": app.get("life") or "alive",
        "min-units": 0,
        "constraints": {},
        "subordinate": False,
        "status": _delta_status(app["application-status"]),
        "workload-version": app["version"],
    }


def _unit_entity(name: str, unit: Shape, app_name: str, app: Shape) -> Shape:
    return {
        "name": name,
        "application": app_name,
        "base": _base(app),
        "charm-url": charm_url(app),
        "life": unit["juju-status"].get("life") or "alive",
        "machine-id": unit["machine"],
        "public-address": unit.get("public-address", ""),
        "private-address": unit.get("address", ""),
        "principal": "",
        "subordinate": False,
        "workload-status": _delta_status(unit["workload-status"]),
        "agent-status": _delta_status(unit["juju-status"]),
    }


def _relation_entity(relation: Shape) -> Shape:
    shared = {"interface": relation["interface"], "scope": "global"}
    endpoints = [
        {"application-name": app, "relation": {"name": name, "role": relation["roles"][app], **shared}}
        for app, name in relation["ends"].items()
    ]
    return {"id": relation["id"], "key": relation["key"], "endpoints": endpoints}


def action_entity(action: Action) -> Shape:
    """Return the data of an action, as the AllWatcher reports it."""
    return {
        "id": action.id,
        "receiver": action.unit,
        "name": action.name,
        "status": action.status,
        "message": action.message,
        "enqueued": moment(action.enqueued),
        "completed": moment(action.completed),
    }


def action_result(action: Action) -> Shape:
    """Return an action as the Action facade reports it."""
    return {
        "action": {
            "tag": f"action-{action.id}",
            "receiver": f"unit-{action.unit.replace('/', '-')}",
            "name": action.name,
            "parameters": action.parameters,
        },
        "status": action.status,
        "message": action.message,
        "output": action.output,
        "log": [{"message": line} for line in action.log],
        "enqueued": moment(action.enqueued),
        "completed": moment(action.completed),
    }


def charm_url(app: Shape) -> str:
    return f"local:{app['charm-name']}-{app['charm-rev']}"


def moment(seconds: float) -> str:
    """Format a Unix timestamp for the API."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))


def _delta_status(status: Shape) -> Shape:
    """Convert a status to the format used in deltas."""
    return {
        "current": status["current"],
        "message": status.get("message", ""),
        "since": _api_time(status.get("since", "")),
        "version": status.get("version", ""),
    }


def _base(shape: Shape) -> str:
    return f"{shape['base']['name']}@{shape['base']['channel']}"


def _api_time(since: str) -> str:
    """Convert a `juju status` timestamp to the API's format."""
    return moment(calendar.timegm(time.strptime(since, "%d %b %Y %H:%M:%SZ"))) if since else ""
