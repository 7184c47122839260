"""Decides where controllerd serves its metrics: on 127.0.0.1, and also on the network if Prometheus is related."""

from __future__ import annotations

import ops

from dbaccessor.conf import MetricsEndpoint

SCRAPE = "metrics-endpoint"
_LOOPBACK = "127.0.0.1"


def choose_metrics_endpoint(
    model: ops.Model, port: int | None, in_force: MetricsEndpoint | None
) -> MetricsEndpoint | None:
    """Return the endpoint on which to serve metrics, or None if they are disabled (`port` is 0).

    If the option is invalid (`port` is None) or network-get fails, keep the current endpoint, `in_force`.
    """
    if port is None:
        return in_force
    if not port:
        return None
    if not model.relations[SCRAPE]:
        return MetricsEndpoint(port, (_LOOPBACK,))
    try:
        address = model.get_binding(SCRAPE).network.bind_address
    except (ops.ModelError, ValueError):  # ValueError: ops cannot parse an address or subnet in the reply.
        return in_force
    return MetricsEndpoint(port, (_LOOPBACK, str(address)) if address is not None else (_LOOPBACK,))


def address(endpoint: MetricsEndpoint | None) -> str:
    """Return the address that Prometheus scrapes, or "" if the metrics are not served on the network."""
    return next((ip for ip in endpoint.addresses if ip != _LOOPBACK), "") if endpoint is not None else ""


def open_ports(endpoint: MetricsEndpoint | None) -> tuple[int, ...]:
    """Return the port that Juju must open for Prometheus, if there is one."""
    return (endpoint.port,) if endpoint is not None and address(endpoint) else ()
