"""Implements the hook commands, except those for secrets, with Juju's output formats and error messages."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

import yaml

from localjuju import tool_wire, versions
from localjuju.debug_log import DebugLog
from localjuju.hooks import secret_tools
from localjuju.hooks.context import ActionRun, BadArgument, HookContext, ToolError
from localjuju.hooks.tool_args import Options, pairs, show, take_apart
from localjuju.state import secret_store, spaces
from localjuju.state.entities import Application, Status, Unit


def _from_stdin(stdin: bytes) -> dict[str, str]:
    loaded = yaml.safe_load(stdin.decode()) or {}
    if not isinstance(loaded, dict):
        raise ToolError("expected a map of keys to values")
    return {str(k): "" if v is None else str(v) for k, v in loaded.items()}


Tool = Callable[["Tools", HookContext, Options, bytes], str | None]


class Tools:
    """The hook commands by name. `log` receives the messages of juju-log."""

    def __init__(self, log: DebugLog) -> None:
        self.log = log

    def run(self, context: HookContext, call: tool_wire.Call) -> tool_wire.Answer:
        tool = _TOOLS.get(call.name)
        if tool is None:
            return tool_wire.Answer(1, "", f"ERROR {call.name} is not supported by localjuju\n")
        try:
            return tool_wire.Answer(0, tool(self, context, take_apart(call.arguments), call.stdin) or "")
        except ToolError as error:
            return tool_wire.Answer(error.code, "", f"ERROR {error}\n")
        except secret_store.SecretProblem as error:
            return tool_wire.Answer(1, "", f"ERROR {error}\n")

    # Relations

    def relation_ids(self, c: HookContext, o: Options, _: bytes) -> str:
        endpoint = o.rest[0] if o.rest else (c.hook.endpoint if c.hook else "")
        return show(o, [f"{endpoint}:{r.id}" for r in c.relations(endpoint)])

    def relation_list(self, c: HookContext, o: Options, _: bytes) -> str:
        relation = c.relation(o.get("-r", "--relation"))
        return show(o, relation.remote(c.unit.app) if "--app" in o.switches else sorted(c.members[relation.id]))

    def relation_get(self, c: HookContext, o: Options, _: bytes) -> str:
        relation = c.relation(o.get("-r", "--relation"))
        key, member = (*o.rest, "-", "")[0], (o.rest[1] if len(o.rest) > 1 else "")
        if not member and "--app" not in o.switches:
            member = (c.hook.remote_unit if c.hook else "") or c.unit.name
        bag = c.read_bag(relation, member, app="--app" in o.switches)
        return show(o, bag if key == "-" else bag.get(key))

    def relation_set(self, c: HookContext, o: Options, stdin: bytes) -> None:
        relation = c.relation(o.get("-r", "--relation"))
        changes = _from_stdin(stdin) if o.get("--file") else {}
        c.write_bag(relation, changes | pairs(o.rest), app="--app" in o.switches)

    def relation_model_get(self, c: HookContext, o: Options, _: bytes) -> str:
        c.relation(o.get("-r", "--relation"))
        return show(o, {"uuid": c.model.uuid})

    def network_get(self, c: HookContext, o: Options, _: bytes) -> str:
        app = c.model.apps[c.unit.app]
        endpoint = o.rest[0] if o.rest else ""
        if o.get("-r", "--relation"):
            c.relation(o.get("-r", "--relation"))
        devices = c.model.topology.bound(c.unit.machine, app.space(endpoint))
        if not devices or endpoint not in (*app.charm.endpoints, "juju-info"):
            raise ToolError(f'no network config found for binding "{endpoint}"')
        info = spaces.network_info(devices)
        first = info["ingress-addresses"][0]
        parts = {"bind-address": first, "ingress-address": first, "egress-subnets": info["egress-subnets"]}
        subset = {key: part for key, part in parts.items() if f"--{key}" in o.switches}
        if "--primary-address" in o.switches:
            return show(o, first)
        return show(o, info if not subset else subset if len(subset) > 1 else next(iter(subset.values())))

    def unit_get(self, c: HookContext, o: Options, _: bytes) -> str:
        if o.rest not in (("private-address",), ("public-address",)):
            raise ToolError(f'unknown setting "{" ".join(o.rest)}"')
        return show(o, c.model.topology.first_address(c.unit.machine))

    # The unit and its application

    def is_leader(self, c: HookContext, o: Options, _: bytes) -> str:
        return show(o, c.is_leader())

    def leader_get(self, c: HookContext, o: Options, _: bytes) -> str:
        settings = c.model.apps[c.unit.app].leader_settings.content
        return show(o, settings.get(o.rest[0]) if o.rest and o.rest[0] != "-" else settings)

    def leader_set(self, c: HookContext, o: Options, _: bytes) -> None:
        if not c.is_leader():
            raise ToolError("cannot write leadership settings: cannot write settings: not the leader")
        if c.model.apps[c.unit.app].leader_settings.update(pairs(o.rest)):
            c.model.touch()

    def config_get(self, c: HookContext, o: Options, _: bytes) -> str:
        values = (dict.fromkeys(c.unit.charm.options) if "--all" in o.switches else {}) | c.unit.config()
        return show(o, values.get(o.rest[0]) if o.rest else values)

    def status_set(self, c: HookContext, o: Options, _: bytes) -> None:
        if not o.rest or o.rest[0] not in ("active", "blocked", "maintenance", "waiting"):
            raise BadArgument(
                f'invalid status "{(*o.rest, "")[0]}", expected one of [maintenance blocked waiting active]'
            )
        app = c.model.apps[c.unit.app]
        for_app = o.get("--application").lower() == "true"
        if for_app and not c.is_leader():
            raise ToolError("this unit is not the leader")
        old_status = app.status if for_app else c.unit.workload
        message = o.rest[1] if len(o.rest) > 1 else ""
        if (old_status.current, old_status.message) == (o.rest[0], message):
            return
        status = c.model.status(o.rest[0], message)
        if for_app:
            app.status = status
        else:
            c.unit.workload = status
        c.model.touch()

    def status_get(self, c: HookContext, o: Options, _: bytes) -> str:
        def shape(s: Status) -> dict[str, Any]:
            return {"status": s.current, "message": s.message, "status-data": {}}

        app = c.model.apps[c.unit.app]
        if o.get("--application").lower() == "true":
            if not c.is_leader():
                raise ToolError("finding application status: this unit is not the leader")
            units = {u.name: shape(u.workload) for u in app.units.values()}
            return show(o, {"application-status": shape(app.status) | {"units": units}})
        status = c.read_status()
        return show(o, shape(status) if "--include-data" in o.switches else status.current)

    def juju_log(self, c: HookContext, o: Options, _: bytes) -> None:
        prefix = f"{c.hook.endpoint}:{c.hook.relation_id}: " if c.hook and c.hook.relation_id is not None else ""
        self.log.add(c.unit.name, o.get("--log-level", "-l") or "INFO", "juju-log", prefix + " ".join(o.rest))

    def application_version_set(self, c: HookContext, o: Options, _: bytes) -> None:
        c.model.apps[c.unit.app].version = o.rest[0] if o.rest else ""
        c.model.touch()

    def goal_state(self, c: HookContext, o: Options, _: bytes) -> str:
        def goal(status: str, moment: float) -> dict[str, str]:
            return {"status": status, "since": datetime.fromtimestamp(moment, UTC).strftime("%Y-%m-%d %H:%M:%SZ")}

        def current(unit: Unit) -> str:
            if unit.dying:
                return "dying"
            return c.model.juju.goal_without_machine if unit.agent.current == "allocating" else unit.workload.current

        def goals(app: Application) -> dict[str, dict[str, str]]:
            return {name: goal(current(unit), unit.workload.since) for name, unit in sorted(app.units.items())}

        app = c.model.apps[c.unit.app]
        related: dict[str, dict[str, dict[str, str]]] = {}
        for relation in c.model.relations.of(app.name):
            remote = c.model.apps.get(relation.remote(app.name))
            if remote is not None and not relation.is_peer:
                endpoint_goals = related.setdefault(relation.ends[app.name], {})
                endpoint_goals.update({remote.name: goal("joined", c.model.clock()), **goals(remote)})
        return show(o, {"units": goals(app), "relations": related})

    def open_port(self, c: HookContext, o: Options, _: bytes) -> None:
        c.open_port(_port(o))

    def close_port(self, c: HookContext, o: Options, _: bytes) -> None:
        c.close_port(_port(o))

    def opened_ports(self, c: HookContext, o: Options, _: bytes) -> str:
        return show(o, sorted(c.ports(), key=_port_order))

    def state_get(self, c: HookContext, o: Options, _: bytes) -> str:
        state = c.state()
        return show(o, state.get(o.rest[0], "") if o.rest and o.rest[0] != "-" else state)

    def state_set(self, c: HookContext, o: Options, stdin: bytes) -> None:
        changes: dict[str, str | None] = dict(_from_stdin(stdin)) if o.get("--file") else {}
        changes.update(pairs(o.rest))
        c.set_state(changes)

    def state_delete(self, c: HookContext, o: Options, _: bytes) -> None:
        c.set_state(dict.fromkeys(o.rest))

    def juju_reboot(self, c: HookContext, o: Options, _: bytes) -> None:
        if c.action:
            raise ToolError("juju-reboot is not supported when running an action.")
        c.reboot = "now" if "--now" in o.switches else "after"

    # Actions

    def action_get(self, c: HookContext, o: Options, _: bytes) -> str:
        value: Any = _action(c).parameters
        for key in o.rest[0].split(".") if o.rest else ():
            value = value.get(key) if isinstance(value, dict) else None
        return show(o, value)

    def action_set(self, c: HookContext, o: Options, _: bytes) -> None:
        results = _action(c).results
        for key, value in pairs(o.rest).items():
            *path, last = key.split(".")
            inner = results
            for step in path:
                inner = inner.setdefault(step, {})
            inner[last] = value

    def action_fail(self, c: HookContext, o: Options, _: bytes) -> None:
        _action(c).failure = o.rest[0] if o.rest else "action failed without reason given, check action for errors"

    def action_log(self, c: HookContext, o: Options, _: bytes) -> None:
        _action(c).log.append((c.model.clock(), " ".join(o.rest)))
        self.log.add(c.unit.name, "INFO", "action-log", " ".join(o.rest))

    # Unsupported commands, which fail with Juju's error messages

    def credential_get(self, c: HookContext, o: Options, _: bytes) -> str:
        raise ToolError("cannot access cloud credentials")

    def resource_get(self, c: HookContext, o: Options, _: bytes) -> str:
        raise ToolError(f'could not download resource: resource "{(*o.rest, "")[0]}" not found')

    # Storage

    def storage_list(self, c: HookContext, o: Options, _: bytes) -> str:
        return show(o, [storage for storage in c.storages() if not o.rest or storage.partition("/")[0] == o.rest[0]])

    def storage_get(self, c: HookContext, o: Options, _: bytes) -> str:
        storage_id = o.get("-s") or (c.hook.storage_id if c.hook else "")
        if storage_id not in c.storages():
            raise BadArgument(f'invalid value "{storage_id}" for option -s: storage not found')
        values = {"kind": "filesystem", "location": c.model.storages.get(storage_id).location}
        if o.rest and o.rest[0] not in values:
            raise ToolError(f'invalid storage attribute "{o.rest[0]}"')
        return show(o, values[o.rest[0]] if o.rest else values)


def _port(options: Options) -> str:
    text = (*options.rest, "")[0]
    number, _, protocol = text.partition("/")
    first, _, last = number.partition("-")
    if text == "icmp":
        return text
    if not all(n.isdigit() and 0 < int(n) < 65536 for n in (first, last or first)) or protocol not in (
        "",
        "tcp",
        "udp",
    ):
        raise ToolError(f'invalid port "{text}"')
    return f"{number}/{protocol or 'tcp'}"


def _port_order(port: str) -> tuple[str, int]:
    number, _, protocol = port.rpartition("/")
    return protocol, int(number.partition("-")[0] or 0)


def _action(context: HookContext) -> ActionRun:
    if context.action is None:
        raise ToolError("not running an action")
    return context.action


def _as_method(tool: Callable[[HookContext, Options, bytes], str | None]) -> Tool:
    return lambda _, context, options, stdin: tool(context, options, stdin)


# Juju has these commands, but `Tools.run` rejects them.
_UNSUPPORTED = (
    "storage-add",
    "payload-register",
    "payload-status-set",
    "payload-unregister",
)

_TOOLS: dict[str, Tool] = {
    "relation-ids": Tools.relation_ids,
    "relation-list": Tools.relation_list,
    "relation-get": Tools.relation_get,
    "relation-set": Tools.relation_set,
    "relation-model-get": Tools.relation_model_get,
    "network-get": Tools.network_get,
    "unit-get": Tools.unit_get,
    "is-leader": Tools.is_leader,
    "leader-get": Tools.leader_get,
    "leader-set": Tools.leader_set,
    "config-get": Tools.config_get,
    "status-set": Tools.status_set,
    "status-get": Tools.status_get,
    "juju-log": Tools.juju_log,
    "application-version-set": Tools.application_version_set,
    "goal-state": Tools.goal_state,
    "open-port": Tools.open_port,
    "close-port": Tools.close_port,
    "opened-ports": Tools.opened_ports,
    "state-get": Tools.state_get,
    "state-set": Tools.state_set,
    "state-delete": Tools.state_delete,
    "juju-reboot": Tools.juju_reboot,
    "action-get": Tools.action_get,
    "action-set": Tools.action_set,
    "action-fail": Tools.action_fail,
    "action-log": Tools.action_log,
    "credential-get": Tools.credential_get,
    "resource-get": Tools.resource_get,
    "storage-list": Tools.storage_list,
    "storage-get": Tools.storage_get,
    "secret-add": _as_method(secret_tools.secret_add),
    "secret-set": _as_method(secret_tools.secret_set),
    "secret-get": _as_method(secret_tools.secret_get),
    "secret-info-get": _as_method(secret_tools.secret_info_get),
    "secret-ids": _as_method(secret_tools.secret_ids),
    "secret-remove": _as_method(secret_tools.secret_remove),
    "secret-grant": _as_method(secret_tools.secret_grant),
    "secret-revoke": _as_method(secret_tools.secret_revoke),
}


def names(juju: versions.Version) -> list[str]:
    """Return the names of the hook commands in this version of Juju."""
    return [name for name in (*_TOOLS, *_UNSUPPORTED) if juju.has_leader_settings or not name.startswith("leader-")]
