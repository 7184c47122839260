"""The metrics-server manifold: serves this controller's metrics over plain HTTP, without a login, for Prometheus.

The `metrics` key in controller.conf specifies the addresses and the port. Every client that can connect may read the
metrics, so they contain no secrets.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from controller.engine import Bounce
from dbaccessor.conf import ControllerConf, MetricsEndpoint
from dbaccessor.member.reporting import metrics_http
from dbaccessor.support import ticks

NAME: Final = "metrics-server"

_POLL_SECONDS: Final = 2.0


class MetricsServer:
    """Serves the metrics. `conf` returns controller.conf, and `page` returns a content type and the metrics."""

    def __init__(self, conf: Callable[[], ControllerConf | None], page: metrics_http.Page) -> None:
        self._conf = conf
        self._page = page
        self._served_endpoint = self._endpoint()

    async def run(self) -> None:
        """Serve until cancelled. Raises OSError, or Bounce to restart if the configured endpoint changes."""
        if self._served_endpoint is None:
            await self._until_endpoint_changes()
        else:
            async with metrics_http.serving(self._served_endpoint.addresses, self._served_endpoint.port, self._page):
                await self._until_endpoint_changes()
        raise Bounce("the metrics endpoint in controller.conf changed")

    def report(self) -> dict[str, Any]:
        endpoint = self._served_endpoint
        return {"port": endpoint.port, "addresses": endpoint.addresses} if endpoint is not None else {"served": False}

    def _endpoint(self) -> MetricsEndpoint | None:
        conf = self._conf()
        return conf.metrics if conf is not None else None

    async def _until_endpoint_changes(self) -> None:
        while self._endpoint() == self._served_endpoint:
            await ticks.next_tick(_POLL_SECONDS)
