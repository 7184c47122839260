"""Records in the history each control.socket request that changed something, and who made it."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from controller.controllerd.control.routes import Handlers
from controller.domain.history import events
from controller.domain.history.events import Kind
from controller.scheduler.listing import format_time
from controller.unit import unix_http
from controller.unit.unix_http import Handler, Response
from dbaccessor.sql.sql_text import without_values
from dbaccessor.status import without_node_ids
from dbaccessor.support import decoding

_Body = dict[str, Any]


def _describe_owner_changes(body: _Body) -> str | None:
    changed = [c["after"] for c in body["changes"] if c["after"].get("owner") != c["before"].get("owner")]
    return "; ".join(f"assign database {r['name']} to {r.get('owner') or 'no application'}" for r in changed) or None


# For each request, its event kind and a function that describes its body, or returns None if it changes nothing.
_AUDITED: Final[dict[str, tuple[Kind, Callable[[_Body], str | None]]]] = {
    "/sql/write": (
        Kind.SQL,
        lambda b: f"in {b.get('namespace', 'controller')}: {without_values(b['sql'])}" if b.get("apply") else None,
    ),
    "/users/add": (Kind.USER, lambda b: f"add user {b['user']} with access {b.get('access', 'login')}"),
    "/users/add-application": (Kind.USER, lambda b: f"add user {b['user']}"),
    "/users/disable": (Kind.USER, lambda b: f"disable user {b['user']}"),
    "/users/enable": (Kind.USER, lambda b: f"enable user {b['user']}"),
    "/users/remove": (Kind.USER, lambda b: f"remove user {b['user']}"),
    "/registration": (Kind.USER, lambda b: f"create a registration string for {b.get('user', 'admin')}"),
    "/databases/records": (Kind.DATABASE, _describe_owner_changes),
    "/databases/restore": (
        Kind.DATABASE,
        lambda b: f"restore {b['database']} from {Path(b['file']).name} as {b['name']}",
    ),
    "/databases/drop": (Kind.DATABASE, lambda b: f"drop database {b['record']['name']}"),
    "/switchover": (Kind.LEADER, lambda _: "switchover"),
    "/rebuild": (Kind.EPOCH, lambda b: "rebuild-cluster, with force" if b.get("force") else "rebuild-cluster"),
    "/workers/install": (Kind.WORKERS, lambda b: f"install {Path(b['file']).name}"),
    "/workers/remove": (Kind.WORKERS, lambda b: f"remove {', '.join(b['names'])}"),
    "/jobs/pause": (Kind.JOB, lambda b: f"pause {_describe_job(b)}"),
    "/jobs/resume": (Kind.JOB, lambda b: f"resume {_describe_job(b)}"),
    "/jobs/run": (
        Kind.JOB,
        lambda b: (
            f"run {_describe_job(b)} for {format_time(b['slot'])}" if b.get("slot") else f"run {_describe_job(b)} now"
        ),
    ),
    "/jobs/move": (
        Kind.JOB,
        lambda b: f"move {_describe_job(b)} to controller {b['to']}" if b.get("to") else f"move {_describe_job(b)}",
    ),
    "/jobs/config": (
        Kind.JOB,
        lambda b: f"change {', '.join(b['changes'])} of {_describe_job(b)}" if b.get("changes") else None,
    ),
    "/jobs/restore": (Kind.JOB, lambda b: f"restore {b['database']} from {Path(b['file']).name}, and pause its job"),
    "/models/add": (Kind.MODEL, lambda b: f"add model {b['name']}"),
    "/models/destroy": (Kind.MODEL, lambda b: f"destroy model {b['model']}"),
    "/controller-config": (Kind.SETTING, lambda b: f"{'set' if b['value'] else 'unset'} {b['key']}"),
}
_IN_DOUBT: Final = 409


def _describe_job(body: _Body) -> str:
    return f"job {body['name']} of model {body['model']}" if body.get("model") else f"job {body['name']}"


def audited(handlers: Handlers, state_dir: Path) -> dict[tuple[str, str], Handler]:
    return {
        (method, path): _with_audit(handler, path, state_dir) if method == "POST" and path in _AUDITED else handler
        for (method, path), handler in handlers.items()
    }


def _with_audit(handler: Handler, path: str, state_dir: Path) -> Handler:
    kind, describe = _AUDITED[path]

    def handle(body: bytes) -> Response:
        status, _, response_body = response = handler(body)
        if status in (200, _IN_DOUBT) and isinstance(response_body, bytes):
            text = describe(decoding.from_json(body or b"{}", _Body))
            outcome = decoding.from_json(response_body, _Body)
            if text is not None and outcome.get("done", True):
                text = f"outcome unknown: {text}" if status == _IN_DOUBT else text
                text += f": {without_node_ids(outcome['reason'])}" if "done" in outcome else ""
                events.spool(state_dir, events.new(kind, text, unix_http.caller()))
        return response

    return handle
