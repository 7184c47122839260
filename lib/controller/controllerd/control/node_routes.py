"""Serves requests about this controller's Dqlite node and its workers, for hactl, the charm and Prometheus.

These requests work in every state of the node: without a controller.conf, without a quorum, and while the node stops.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterable
from concurrent.futures import TimeoutError as FutureTimeout
from typing import Any

import msgspec
from prometheus_client.metrics_core import Metric

from controller.controllerd.control.routes import as_json, with_errors
from controller.domain.addresses.reporter import local_endpoints
from controller.unit import data_loss
from controller.unit.unix_http import Handler, Response
from dbaccessor.member.policy import headline
from dbaccessor.member.reporting import metrics, problem_list
from dbaccessor.member.reporting.charm_hooks import DisplayedStatus
from dbaccessor.member.worker import Worker
from dbaccessor.network.handshake import Outcome
from dbaccessor.status import Status
from dbaccessor.support import decoding
from dbaccessor.support.sanitize import plain, plain_document

_LEAVE_LIMIT_SECONDS = 50.0
_STATUS_LIMIT_SECONDS = 5.0
_REBUILD_LIMIT_SECONDS = 60.0
_SWITCHOVER_SECONDS = 15.0


class _Rebuild(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    force: bool = False


class _Switchover(msgspec.Struct, frozen=True):
    to: str | None = None


class NodeRoutes:
    """Handles requests about the node and the dependency engine. `facts` are fixed fields of `Status`.

    `report` returns the dependency engine's report, and `counted` its metrics. `address_notes` returns the notes on the
    published API addresses, as last seen by this controller. `leave` first releases all leases that this controller
    holds, and then leaves the cluster.
    """

    def __init__(
        self,
        worker: Worker,
        loop: asyncio.AbstractEventLoop,
        facts: dict[str, Any],
        report: Callable[[], dict[str, Any]],
        counted: Callable[[], Iterable[Metric]],
        address_notes: Callable[[], Iterable[str]],
        leave: Callable[[], Coroutine[Any, Any, Outcome]],
    ) -> None:
        self._worker = worker
        self._loop = loop
        self._facts = facts
        self._report = report
        self._collect_metrics = counted
        self._address_notes = address_notes
        self._leave_cluster = leave

    def configchange(self) -> dict[tuple[str, str], Handler]:
        return {("POST", "/reload"): _no_content(lambda _: self._worker.nudge()), ("GET", "/agent-id"): self._agent_id}

    def control(self) -> dict[tuple[str, str], Handler]:
        handlers: dict[tuple[str, str], Handler] = {
            ("GET", "/healthz"): lambda _: (200, "text/plain", b"ok\n"),
            ("GET", "/status"): lambda _: as_json(self._call(self.status(), _STATUS_LIMIT_SECONDS)),
            ("GET", "/report"): lambda _: as_json(self._call(self.report(), _STATUS_LIMIT_SECONDS)),
            ("GET", "/metrics"): self._metrics,
            ("GET", "/db-state"): self._db_state,
            ("POST", "/shown"): _no_content(
                lambda body: self._worker.charm_hooks.record_displayed_status(decoding.from_json(body, DisplayedStatus))
            ),
            ("POST", "/unit-leaves"): _no_content(lambda _: self._worker.charm_hooks.end()),
            ("POST", "/leave"): self._leave,
            ("POST", "/rebuild"): self._rebuild,
            ("POST", "/switchover"): self._switch_over,
        }
        return {request: with_errors(handler) for request, handler in handlers.items()}

    async def status(self) -> Status:
        """Return the status document (docs/reference/control-socket.md)."""
        status = self._worker.status()
        endpoints = []
        with contextlib.suppress(OSError):  # If the network interfaces cannot be read, the list stays empty.
            endpoints = list(local_endpoints(self._worker.conf)[0])
        notes = list(self._address_notes())
        full_status = msgspec.structs.replace(
            status, **self._facts, headline=headline.summarize(status), address_notes=notes, api_addresses=endpoints
        )
        full_status = self._add_data_loss(full_status)
        full_status = msgspec.structs.replace(full_status, problems=problem_list.collect(full_status, has_hactl=True))
        return decoding.convert(plain_document(msgspec.to_builtins(full_status)), Status)

    def _add_data_loss(self, status: Status) -> Status:
        """Add any loss of data to the cluster section. The headline omits it, because the charm reports it itself."""
        conf = self._worker.conf
        identity = self._worker.identity
        if status.cluster is None or conf is None or not conf.data_lost_on or (identity and identity.adopted):
            return status
        cluster = data_loss.add_to(status.cluster, conf.data_lost_on, conf.application)
        return msgspec.structs.replace(status, cluster=cluster)

    async def report(self) -> dict[str, Any]:
        """Return the dependency engine's report (docs/reference/control-socket.md)."""
        return self._report()

    async def metrics(self) -> tuple[str, bytes]:
        return metrics.CONTENT_TYPE, self._worker.metrics.text(await self.status(), self._collect_metrics())

    def unwell(self) -> str | None:
        """Return the reason why this controller is not serving, or None if it is serving."""
        status = self._worker.status()
        return None if status.state == "serving" else plain(f"{status.state}: {status.reason}")

    def _agent_id(self, _: bytes) -> Response:
        controller_id = self._call(self.status(), _STATUS_LIMIT_SECONDS).controller_id
        if not controller_id:
            return 404, "text/plain", b"there is no controller configuration yet\n"
        return 200, "application/text", controller_id.encode()

    def _metrics(self, _body: bytes) -> tuple[int, str, bytes]:
        content_type, text = self._call(self.metrics(), _STATUS_LIMIT_SECONDS)
        return 200, content_type, text

    def _db_state(self, _: bytes) -> Response:
        state = self._worker.charm_hooks.db_state
        if state is None:
            return 404, "text/plain", b"this node is no member of a cluster\n"
        return as_json(msgspec.to_builtins(state))

    def _leave(self, _: bytes) -> Response:
        try:
            outcome = self._call(self._leave_cluster(), _LEAVE_LIMIT_SECONDS)
        except FutureTimeout:
            return as_json({"left": False, "reason": f"timed out after {_LEAVE_LIMIT_SECONDS:g} s"})
        return as_json({"left": outcome.done, "reason": outcome.reason})

    def _switch_over(self, body: bytes) -> Response:
        target = decoding.from_json(body or b"{}", _Switchover).to
        return _outcome_response(self._call(self._worker.commands.switch_over(target), _SWITCHOVER_SECONDS))

    def _rebuild(self, body: bytes) -> Response:
        request = decoding.from_json(body or b"{}", _Rebuild)
        try:
            outcome = self._call(self._worker.commands.rebuild(request.force), _REBUILD_LIMIT_SECONDS)
        except FutureTimeout:
            # Don't cancel the work: a partial epoch change must be completed.
            reason = (
                f"not finished after {_REBUILD_LIMIT_SECONDS:g} s, but still in progress: check the outcome with "
                "hactl status"
            )
            return as_json({"done": False, "reason": reason})
        return _outcome_response(outcome)

    def _call(self, work: Coroutine[Any, Any, Any], limit_seconds: float) -> Any:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(timeout=limit_seconds)


def _no_content(execute: Callable[[bytes], object]) -> Handler:
    def handle(body: bytes) -> Response:
        execute(body)
        return 204, "text/plain", b""

    return handle


def _outcome_response(outcome: Outcome) -> Response:
    return as_json({"done": outcome.done, "reason": outcome.reason})
